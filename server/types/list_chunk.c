/* The forms of a chunk: see list_inner.h. */
#include "common/memory/alloc.h"
#include "common/assert.h"
#include "common/lzf.h"
#include "common/memory/relocate.h"
#include "common/work.h"
#include "server/types/block.h"
#include "server/types/list_inner.h"

enum { COMPRESS_MIN = 48, COMPRESS_MAX = 1 << 20, VIEW_KEPT = 128 * 1024 }; /* bytes */

/* ---- the view: what is not as it was, as it was ---- */

static struct {
    const void *of; /* data of the chunk that is shown */
    uint8_t *p;
    size_t cap;
} view;

static void view_forget(const void *data)
{
    if (view.of != data)
        return;
    view.of = NULL;
    if (view.cap > VIEW_KEPT) {
        mem_free(view.p);
        view.p = NULL;
        view.cap = 0;
    }
}

static void write_raw(const struct chunk *c, uint8_t *to)
{
    work_count(c->n);
    const struct compressed *z = c->data;
    if (!lzf_decompress(bytes_of(z->data, z->bytes), (char *)to, z->raw_bytes))
        PANIC("corrupt compressed list chunk");
}

static const uint8_t *view_of(const struct chunk *c)
{
    if (view.of == c->data)
        return view.p;
    size_t n = chunk_bytes(c);
    if (view.cap < n) {
        mem_free(view.p);
        view.cap = mem_good_size(n);
        view.p = mem_alloc(view.cap);
    }
    write_raw(c, view.p);
    view.of = c->data;
    return view.p;
}

const uint8_t *chunk_view(const struct chunk *c)
{
    ASSERT(!chunk_is_plain(c));
    return c->form == CHUNK_BLOCK ? c->data : view_of(c);
}

struct bytes chunk_text(const struct chunk *c)
{
    ASSERT(chunk_is_plain(c));
    return c->form == CHUNK_PLAIN ? blob_bytes(c->data) : bytes_of(view_of(c), chunk_bytes(c));
}

/* ---- the whole ---- */

static size_t compressed_bytes(const struct compressed *z)
{
    return sizeof *z + z->bytes;
}

void chunk_free(struct chunk *c)
{
    struct compressed *z = c->data;
    switch ((enum chunk_form)c->form) {
    case CHUNK_BLOCK:
        lp_free(c->data);
        return;
    case CHUNK_PLAIN:
        blob_unref(c->data);
        return;
    case CHUNK_LZF:
    case CHUNK_LZF_PLAIN:
        view_forget(c->data);
        block_free(z, compressed_bytes(z));
        return;
    }
    PANIC("invalid list chunk encoding %u", c->form);
}

struct chunk chunk_copy(const struct chunk *c)
{
    struct chunk copy = *c;
    const struct compressed *z = c->data;
    if (c->form == CHUNK_BLOCK)
        copy.data = lp_copy(c->data);
    else if (c->form == CHUNK_PLAIN)
        copy.data = blob_copy_or_ref(c->data);
    else
        copy.data = memcpy(block_new(compressed_bytes(z)), z, compressed_bytes(z));
    return copy;
}

void chunk_relocate(struct chunk *c)
{
    bool is_viewed = view.of == c->data;
    if (c->form == CHUNK_BLOCK)
        c->data = relocate_block(c->data, lp_bytes(c->data));
    else if (c->form == CHUNK_PLAIN)
        c->data = blob_relocate(c->data);
    else
        c->data = relocate_block(c->data, compressed_bytes(c->data));
    if (is_viewed)
        view.of = c->data;
}

size_t chunk_memory(const struct chunk *c)
{
    switch ((enum chunk_form)c->form) {
    case CHUNK_BLOCK:
        return lp_memory(c->data);
    case CHUNK_PLAIN:
        return blob_allocated(c->data);
    case CHUNK_LZF:
    case CHUNK_LZF_PLAIN:
        return block_memory(compressed_bytes(c->data));
    }
    PANIC("invalid list chunk encoding %u", c->form);
}

size_t chunk_bytes(const struct chunk *c)
{
    switch ((enum chunk_form)c->form) {
    case CHUNK_BLOCK:
        return lp_bytes(c->data);
    case CHUNK_PLAIN:
        return blob_bytes(c->data).n;
    case CHUNK_LZF:
    case CHUNK_LZF_PLAIN:
        return ((const struct compressed *)c->data)->raw_bytes;
    }
    PANIC("invalid list chunk encoding %u", c->form);
}

/* ---- changing the form ---- */

static void replace(struct chunk *c, enum chunk_form form, void *data)
{
    chunk_free(c);
    c->data = data;
    c->form = form;
}

uint8_t **chunk_lp(struct chunk *c)
{
    if (c->form != CHUNK_BLOCK) {
        uint8_t *lp = block_new(chunk_bytes(c));
        write_raw(c, lp);
        replace(c, CHUNK_BLOCK, lp);
    }
    return (uint8_t **)&c->data;
}

static struct compressed *compressed_new(struct bytes raw, bool plain)
{
    if (raw.n < COMPRESS_MIN || raw.n > COMPRESS_MAX)
        return NULL;
    struct compressed *z = mem_alloc(sizeof *z + raw.n);
    size_t bytes = lzf_compress(raw, z->data, raw.n - sizeof *z);
    struct compressed *kept = NULL;
    z->raw_bytes = (uint32_t)raw.n;
    z->has_edge = !plain && lp_has_edge((const uint8_t *)raw.p);
    z->bytes = (uint32_t)bytes;
    if (bytes) {
        kept = block_new(compressed_bytes(z));
        memcpy(kept, z, compressed_bytes(z));
    }
    mem_free(z);
    return kept;
}

void chunk_compress(struct chunk *c)
{
    if (chunk_is_compressed(c))
        return;
    bool plain = chunk_is_plain(c);
    struct bytes raw = plain ? chunk_text(c) : bytes_of(chunk_view(c), chunk_bytes(c));
    struct compressed *z = compressed_new(raw, plain);
    if (!z)
        return;
    if (block_memory(compressed_bytes(z)) < chunk_memory(c))
        replace(c, plain ? CHUNK_LZF_PLAIN : CHUNK_LZF, z);
    else
        block_free(z, compressed_bytes(z));
}

void chunk_decompress(struct chunk *c)
{
    if (c->form == CHUNK_LZF) {
        chunk_lp(c);
    } else if (c->form == CHUNK_LZF_PLAIN) {
        size_t n = chunk_bytes(c);
        struct blob *b = blob_new(n, n);
        write_raw(c, (uint8_t *)b->data);
        replace(c, CHUNK_PLAIN, b);
    }
}
