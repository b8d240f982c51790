/* What the fuzz drivers of JSON documents share. */
#pragma once

#include "common/assert.h"
#include "server/types/doc.h"

enum { FUZZ_TEXT_MAX = 1 << 20 };

static inline void assert_normalized(struct bytes text)
{
    struct doc_text again = DOC_TEXT(DOC_BYTES_MAX);
    struct doc_parsing as_loaded = { .depth_max = DOC_DEPTH_MAX, .any_bytes = true, .digits = DOC_KEEP_ALL };
    ASSERT(!doc_parse(text, &as_loaded, &again));
    ASSERT(bytes_eq(text, buf_bytes(&again.buf)));
    ASSERT(doc_skip(text, 0) == text.n);
    buf_done(&again.buf);
}
