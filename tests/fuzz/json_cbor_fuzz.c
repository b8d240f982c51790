/* The CBOR of JSON documents. Whatever is accepted must become normalized text. */
#include "json_fuzz.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct doc_text text = DOC_TEXT(FUZZ_TEXT_MAX);
    if (!doc_from_cbor(bytes_of(data, size), &text))
        assert_normalized(buf_bytes(&text.buf));
    buf_done(&text.buf);
    return 0;
}
