/* JSON text. Whatever is accepted must already be normalized when it is parsed again, and must scan to its end. */
#include "json_fuzz.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    for (enum doc_digits digits = DOC_KEEP_NONE; digits <= DOC_KEEP_ALL; digits++) {
        struct doc_parsing parsing = { DOC_DEPTH_MAX, .any_bytes = digits != DOC_KEEP_NONE, .digits = digits };
        struct doc_text text = DOC_TEXT(FUZZ_TEXT_MAX), small = DOC_TEXT(size / 2);
        const char *error = doc_parse(bytes_of(data, size), &parsing, &text);
        ASSERT(parsing.offset <= size);
        if (!error)
            assert_normalized(buf_bytes(&text.buf));
        if (!doc_parse(bytes_of(data, size), &parsing, &small))
            ASSERT(!error && bytes_eq(buf_bytes(&small.buf), buf_bytes(&text.buf)));
        buf_done(&text.buf);
        buf_done(&small.buf);
    }
    return 0;
}
