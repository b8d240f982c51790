/* Writes a map whose names and values are all strings, and counts its entries. The replies of SENTINEL have this form.
 */
#pragma once

#include "common/resp/write.h"

struct resp_fields {
    struct writer *w;
    struct writer_mark mark;
    int n;
};

static inline struct resp_fields resp_fields_begin(struct writer *w)
{
    return (struct resp_fields){ w, resp_later(w), 0 };
}

static inline void resp_field(struct resp_fields *f, const char *name, const char *value) /* NULL is an empty string. */
{
    resp_bulk_str(f->w, name);
    resp_bulk_str(f->w, value ? value : "");
    f->n++;
}

static inline void resp_field_i64(struct resp_fields *f, const char *name, int64_t value)
{
    resp_bulk_str(f->w, name);
    resp_bulk_i64(f->w, value);
    f->n++;
}

static inline void resp_fields_end(const struct resp_fields *f)
{
    resp_later_map(f->w, f->mark, f->n);
}
