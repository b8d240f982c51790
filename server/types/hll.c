/* See hll.h. Elements are hashed with MurmurHash64A, and the count is Ertl's improved estimator
 * ("New cardinality estimation algorithms for HyperLogLog sketches", 2017): both as all servers
 * that share these strings do it. */
#include "server/types/hll.h"

#include <math.h>
#if defined(__x86_64__)
#include <immintrin.h>
#endif

#include "common/assert.h"
#include "common/work.h"
#include "server/types/hll_avx2.h"

enum {
    INDEX_BITS = 14,
    VALUE_BITS = 64 - INDEX_BITS, /* of the hash that a register's value comes from */
    SPARSE_VALUE_MAX = 32,
    SPARSE_RUN_MAX = 4, /* registers of one value in a run */
    ZERO_RUN_MAX = 64,
    CARD_AT = 8,
};

/* ---- hash ---- */

static uint64_t murmur64a(struct bytes b)
{
    const uint64_t m = 0xc6a4a7935bd1e995ull, seed = 0xadc83b19ull;
    uint64_t h = seed ^ (b.n * m), k;
    const char *p = b.p;
    size_t n = b.n;
    for (; n >= 8; n -= 8, p += 8) {
        memcpy(&k, p, sizeof k);
        k *= m;
        k ^= k >> 47;
        k *= m;
        h = (h ^ k) * m;
    }
    if (n) {
        k = 0;
        memcpy(&k, p, n);
        h = (h ^ k) * m;
    }
    h ^= h >> 47;
    h *= m;
    return h ^ h >> 47;
}

struct hll_place hll_place(struct bytes element)
{
    uint64_t h = murmur64a(element);
    uint64_t rest = h >> INDEX_BITS | (uint64_t)1
                                          << VALUE_BITS; /* so that there is an end to the zeros */
    return (struct hll_place){
        .index = (uint32_t)(h & (HLL_REGISTERS - 1)),
        .value = (uint8_t)(__builtin_ctzll(rest) + 1),
    };
}

/* ---- header ---- */

bool hll_is(struct bytes v)
{
    if (v.n < HLL_HEADER || memcmp(v.p, "HYLL", 4) != 0)
        return false;
    uint8_t encoding = (uint8_t)v.p[4];
    return encoding == HLL_SPARSE || (encoding == HLL_DENSE && v.n == HLL_DENSE_BYTES);
}

enum hll_encoding hll_encoding(struct bytes v)
{
    return v.p[4] == HLL_DENSE ? HLL_DENSE : HLL_SPARSE;
}

bool hll_cached(struct bytes v, uint64_t *ret_count)
{
    uint64_t count;
    memcpy(&count, v.p + CARD_AT, sizeof count);
    if (count >> 63)
        return false;
    *ret_count = count;
    return true;
}

void hll_set_cached(char *v, uint64_t count)
{
    memcpy(v + CARD_AT, &count, sizeof count);
}

void hll_forget_cached(char *v)
{
    v[CARD_AT + 7] = (char)(v[CARD_AT + 7] | 0x80);
}

void hll_new(struct buf *b)
{
    buf_clear(b);
    buf_append(b, BYTES("HYLL\1\0\0\0"
                        "\0\0\0\0\0\0\0\0"
                        "\x7f\xff"));
}

/* ---- dense ---- */

uint8_t hll_dense_get(const char *v, uint32_t index)
{
    const uint8_t *p = (const uint8_t *)v + HLL_HEADER + index * 6 / 8;
    unsigned shift = index * 6 & 7, two = p[0];
    if (shift > 2)
        two |= (unsigned)p[1] << 8;
    return two >> shift & 63;
}

static void dense_put(char *v, uint32_t index, uint8_t value)
{
    uint8_t *p = (uint8_t *)v + HLL_HEADER + index * 6 / 8;
    unsigned shift = index * 6 & 7, mask = 63u << shift, bits = (unsigned)value << shift;
    p[0] = (uint8_t)((p[0] & ~mask) | bits);
    if (shift > 2)
        p[1] = (uint8_t)((p[1] & ~(mask >> 8)) | bits >> 8);
}

enum hll_set hll_dense_raise(char *v, struct hll_place place)
{
    if (hll_dense_get(v, place.index) >= place.value)
        return HLL_SAME;
    dense_put(v, place.index, place.value);
    return HLL_CHANGED;
}

/* ---- sparse ---- */

struct run {
    uint8_t value; /* 0 .. SPARSE_VALUE_MAX */
    uint32_t n;    /* registers */
    unsigned bytes;
};

/* The run at p; false at the end. A last run that is cut (only clients write such strings) goes on
 * with a zero byte, as in servers whose strings have one behind them: r->bytes is then one more
 * than there are. */
static bool run_read(const uint8_t *p, const uint8_t *end, struct run *r)
{
    if (p >= end)
        return false;
    if (*p & 0x80) {
        *r = (struct run){ (uint8_t)((*p >> 2 & 31) + 1), (*p & 3u) + 1, 1 };
    } else if (*p & 0x40) {
        *r = (struct run){ 0, ((*p & 63u) << 8 | (end - p < 2 ? 0u : p[1])) + 1, 2 };
    } else {
        *r = (struct run){ 0, (*p & 63u) + 1, 1 };
    }
    return true;
}

static uint8_t *run_write(uint8_t *p, uint8_t value, uint32_t n)
{
    if (n == 0)
        return p;
    if (value) {
        *p++ = (uint8_t)(0x80 | (value - 1) << 2 | (n - 1));
    } else if (n > ZERO_RUN_MAX) {
        *p++ = (uint8_t)(0x40 | (n - 1) >> 8);
        *p++ = (uint8_t)(n - 1);
    } else {
        *p++ = (uint8_t)(n - 1);
    }
    return p;
}

static const uint8_t *end_of(struct bytes v)
{
    return (const uint8_t *)v.p + v.n;
}

/* All runs in order; false unless they are 16384 registers in all. Inlined, so that no run costs a call. */
static inline __attribute__((always_inline)) bool sparse_walk(struct bytes v,
                        void (*visit)(void *ctx, uint32_t index, const struct run *), void *ctx)
{
    const uint8_t *p = (const uint8_t *)v.p + HLL_HEADER, *end = end_of(v);
    uint32_t index = 0;
    struct run r;
    for (; run_read(p, end, &r); p += r.bytes, index += r.n) {
        if (r.n > HLL_REGISTERS - index)
            return false;
        if (visit)
            visit(ctx, index, &r);
    }
    return index == HLL_REGISTERS;
}

static void put_run(void *ctx, uint32_t index, const struct run *r)
{
    for (uint32_t i = 0; r->value && i < r->n; i++)
        dense_put(ctx, index + i, r->value);
}

bool hll_to_dense(struct buf *b)
{
    struct bytes v = buf_bytes(b);
    if (hll_encoding(v) == HLL_DENSE)
        return true;
    if (!sparse_walk(v, NULL, NULL))
        return false;
    struct buf dense = BUF_INIT(BUF_UNLIMITED);
    buf_reserve(&dense, HLL_DENSE_BYTES);
    memset(dense.p, 0, HLL_DENSE_BYTES);
    memcpy(dense.p, v.p, HLL_HEADER);
    dense.p[4] = HLL_DENSE;
    dense.n = HLL_DENSE_BYTES;
    sparse_walk(v, put_run, dense.p);
    buf_done(b);
    *b = dense;
    return true;
}

/* ---- eight bytes of a sparse value at a time ---- */

#define EACH_BYTE  0x0101010101010101ull
#define EVEN_BYTES 0x00ff00ff00ff00ffull

struct word {
    uint64_t long_heads; /* 0xff in the first byte of each two-byte run */
    uint64_t seconds;    /* 0xff in the second byte of each such run, which may have started in the previous word */
    uint64_t values;     /* 0xff in each run of nonzero registers */
    uint64_t lengths;    /* each byte's share of the registers, except the high bits in long_heads */
};

/* A second byte can look like the head of a two-byte run. In a sequence of such bytes, every other one is a head,
 * counting from the first. Adding 1 at the start of a sequence carries through all of it. */
static inline struct word word_parse(uint64_t w, uint64_t previous_long_heads)
{
    uint64_t carried = previous_long_heads >> 56, alike = (~w >> 7 & w >> 6 & EACH_BYTE) * 0xff & ~carried;
    uint64_t from_even = alike & ~(alike + (alike & ~(alike << 8) & EVEN_BYTES & EACH_BYTE));
    struct word r = { .long_heads = alike & (from_even ^ ~EVEN_BYTES) };
    r.seconds = r.long_heads << 8 | carried;
    r.values = (w >> 7 & EACH_BYTE) * 0xff & ~r.seconds;
    uint64_t length_bits = (0x3f * EACH_BYTE & ~r.long_heads & ~(r.values & 0x3c * EACH_BYTE)) | r.seconds;
    r.lengths = (w & length_bits) + (~r.seconds & EACH_BYTE);
    return r;
}

static inline uint32_t word_registers(uint64_t w, const struct word *r)
{
    uint64_t pairs = (r->lengths & EVEN_BYTES) + (r->lengths >> 8 & EVEN_BYTES);
    uint64_t high = (w & r->long_heads & 0x3f * EACH_BYTE) * EACH_BYTE >> 56;
    return (uint32_t)((pairs * (EVEN_BYTES & EACH_BYTE) >> 48) + (high << 8));
}

/* The run that has the register, and what is in front of it. */
struct found {
    size_t at, before; /* offsets; before: of the run in front, or the same when it is the first */
    uint32_t first;    /* register */
    struct run run;
};

static const struct found first_run = { .at = HLL_HEADER, .before = HLL_HEADER };

#if defined(__x86_64__)
#define WITH_AVX2 __attribute__((target("avx2,popcnt")))

/* skip_words for 32 bytes at a time, with one bit per byte in the masks. The high bits of a two-byte run are counted
 * together with its second byte. */
WITH_AVX2 static void skip_vectors(struct bytes v, uint32_t index, struct found *f)
{
    const uint64_t even = 0x5555555555555555;
    const __m256i zero = _mm256_setzero_si256(), bit = _mm256_set1_epi64x((long long)0x8040201008040201);
    const __m256i byte_of_bit = _mm256_setr_epi64x(0, EACH_BYTE, 2 * EACH_BYTE, 3 * EACH_BYTE);
    size_t at = f->at;
    uint32_t first = f->first;
    uint64_t last = 0; /* the second bytes of the previous vector; bit 32 is the first byte of this one */
    for (; at + sizeof(__m256i) <= v.n; at += sizeof(__m256i)) {
        __m256i w = _mm256_loadu_si256((const void *)(v.p + at)), low_six = _mm256_set1_epi8(0x3f);
        __m256i like_head = _mm256_cmpgt_epi8(w, low_six);
        uint64_t carried = last >> 32, alike = (uint32_t)_mm256_movemask_epi8(like_head) & ~carried;
        uint64_t from_even = alike & ~(alike + (alike & ~(alike << 1) & even));
        uint64_t seconds = (alike & (from_even ^ ~even)) << 1 | carried;
        __m256i second = _mm256_shuffle_epi8(_mm256_set1_epi32((int)(uint32_t)seconds), byte_of_bit);
        second = _mm256_cmpeq_epi8(_mm256_and_si256(second, bit), bit);
        __m256i length_bits = _mm256_blendv_epi8(_mm256_andnot_si256(like_head, low_six), _mm256_set1_epi8(3), w);
        __m256i low = _mm256_and_si256(w, _mm256_or_si256(length_bits, second));
        __m256i high = _mm256_loadu_si256((const void *)(v.p + at - 1));
        high = _mm256_sad_epu8(_mm256_and_si256(high, _mm256_and_si256(second, low_six)), zero);
        __m256i four = _mm256_add_epi64(_mm256_sad_epu8(low, zero), _mm256_slli_epi64(high, 8));
        __m128i two = _mm_add_epi64(_mm256_castsi256_si128(four), _mm256_extracti128_si256(four, 1));
        uint32_t n = (uint32_t)(_mm_cvtsi128_si32(two) + _mm_extract_epi32(two, 2) +
                                __builtin_popcount(~(uint32_t)seconds));
        if (first + n > index)
            break;
        first += n;
        last = seconds;
    }
    if (at == f->at)
        return;
    work_count((at - f->at) / sizeof(__m256i));
    unsigned cut = last >> 32 & 1; /* the last run continues in the next vector */
    *f = (struct found){ .at = at - cut, .before = at - cut - 1 - (last >> (31 - cut) & 1), .first = first - cut };
}
#endif

/* Moves f over the whole words whose runs end at or before the register. */
static void skip_words(struct bytes v, uint32_t index, struct found *f)
{
    struct word last = { 0 };
    size_t at = f->at;
    uint32_t first = f->first;
    for (uint64_t w; at + sizeof w <= v.n; at += sizeof w) {
        memcpy(&w, v.p + at, sizeof w);
        struct word r = word_parse(w, last.long_heads);
        uint32_t n = word_registers(w, &r);
        if (first + n > index)
            break;
        first += n;
        last = r;
    }
    if (at == f->at)
        return;
    work_count((at - f->at) / sizeof(uint64_t));
    if (last.long_heads >> 56) { /* the last run continues in the next word */
        first -= (((uint8_t)v.p[--at] & 63u) << 8) + 1;
        last.seconds <<= 8;
    }
    *f = (struct found){ .at = at, .before = at - 1 - (last.seconds >> 63), .first = first };
}

/* Searches from the run at f->at, which starts with register f->first. */
static bool sparse_find(struct bytes v, uint32_t index, struct found *f)
{
#if defined(__x86_64__)
    if (__builtin_cpu_supports("avx2"))
        skip_vectors(v, index, f);
#endif
    skip_words(v, index, f);
    while (run_read((const uint8_t *)v.p + f->at, end_of(v), &f->run)) {
        work_count(1);
        if (index < f->first + f->run.n)
            return true;
        f->before = f->at;
        f->at += f->run.bytes;
        f->first += f->run.n;
    }
    return false;
}

bool hll_sparse_has(struct bytes v, struct hll_place place)
{
    struct found f = first_run;
    return sparse_find(v, place.index, &f) && f.run.value >= place.value;
}

/* The bytes [from, to) of a sparse value, decoded as three stretches of equal registers. Two may be empty. */
struct window {
    size_t from, to;
    struct run left, middle, right;
};

/* Decodes the run that contains the register, with the register raised. The middle stretch absorbs each neighboring
 * run that it touches and that has its value. */
static struct window window_around(struct bytes v, const struct found *f, struct hll_place place)
{
    const uint8_t *p = (const uint8_t *)v.p;
    struct window w = {
        .from = f->at,
        .to = f->at + f->run.bytes,
        .left = { .value = f->run.value, .n = place.index - f->first },
        .middle = { .value = place.value, .n = 1 },
        .right = { .value = f->run.value, .n = f->first + f->run.n - 1 - place.index },
    };
    struct run neighbor;
    if (!w.left.n && run_read(p + f->before, p + w.from, &neighbor) && neighbor.value == place.value) {
        w.from = f->before;
        w.middle.n += neighbor.n;
    }
    if (!w.right.n && w.to < v.n && run_read(p + w.to, end_of(v), &neighbor) && neighbor.value == place.value) {
        w.to += neighbor.bytes;
        w.middle.n += neighbor.n;
    }
    return w;
}

enum { WINDOW_BYTES_MAX = 2 + 3 + 2 }; /* The middle has at most 2 * SPARSE_RUN_MAX + 1 registers. */

static size_t window_encode(const struct window *w, uint8_t code[static WINDOW_BYTES_MAX])
{
    uint8_t *p = run_write(code, w->left.value, w->left.n);
    for (uint32_t i = 0; i < w->middle.n / SPARSE_RUN_MAX; i++)
        p = run_write(p, w->middle.value, SPARSE_RUN_MAX);
    p = run_write(p, w->middle.value, w->middle.n % SPARSE_RUN_MAX);
    return (size_t)(run_write(p, w->right.value, w->right.n) - code);
}

/* Replaces the window's bytes with its encoding. Returns false, with nothing changed, if the value has to be dense. */
static bool window_store(struct buf *b, const struct window *w, size_t sparse_max)
{
    if (w->middle.value > SPARSE_VALUE_MAX)
        return false;
    uint8_t code[WINDOW_BYTES_MAX];
    size_t n = window_encode(w, code), total = b->n + n - (w->to - w->from);
    if (total > b->n && total > sparse_max)
        return false;
    buf_reserve(b, n);
    if (w->to < b->n) /* A value that was cut in its last run ends inside the window, and it stays one byte short. */
        memmove(b->p + w->from + n, b->p + w->to, b->n - w->to);
    memcpy(b->p + w->from, code, n);
    b->n = total;
    return true;
}

static enum hll_set raise_found(struct buf *b, struct found f, struct hll_place place, size_t sparse_max)
{
    if (f.run.value >= place.value)
        return HLL_SAME;
    struct window w = window_around(buf_bytes(b), &f, place);
    if (window_store(b, &w, sparse_max))
        return HLL_CHANGED;
    return hll_to_dense(b) ? hll_dense_raise(b->p, place) : HLL_CORRUPT;
}

enum hll_set hll_raise(struct buf *b, struct hll_place place, size_t sparse_max)
{
    if (hll_encoding(buf_bytes(b)) == HLL_DENSE)
        return hll_dense_raise(b->p, place);
    struct found f = first_run;
    return sparse_find(buf_bytes(b), place.index, &f) ? raise_found(b, f, place, sparse_max) : HLL_CORRUPT;
}

/* The first nonzero register from i on, or HLL_REGISTERS. */
static uint32_t next_nonzero(const uint8_t *registers, uint32_t i)
{
    for (uint64_t w; i + sizeof w <= HLL_REGISTERS; i += sizeof w) {
        memcpy(&w, registers + i, sizeof w);
        if (w)
            return i + (uint32_t)__builtin_ctzll(w) / 8;
    }
    while (i < HLL_REGISTERS && !registers[i])
        i++;
    return i;
}

/* Each search resumes at the run in front of the last change, whose offset and first register stay valid. */
bool hll_raise_all(struct buf *b, const uint8_t max[static HLL_REGISTERS], size_t sparse_max)
{
    struct found resume = first_run;
    uint32_t i = next_nonzero(max, 0);
    for (; i < HLL_REGISTERS && hll_encoding(buf_bytes(b)) == HLL_SPARSE; i = next_nonzero(max, i + 1)) {
        struct bytes v = buf_bytes(b);
        struct found f = resume;
        bool found = sparse_find(v, i, &f);
        if (found && f.at == resume.at && f.run.value < max[i]) { /* the run in front of this one is unknown */
            f = first_run;
            found = sparse_find(v, i, &f);
        }
        struct run before;
        if (!found || !run_read((const uint8_t *)v.p + f.before, end_of(v), &before))
            return false;
        uint32_t first = f.before == f.at ? f.first : f.first - before.n;
        resume = (struct found){ .at = f.before, .before = f.before, .first = first };
        if (raise_found(b, f, (struct hll_place){ i, max[i] }, sparse_max) == HLL_CORRUPT)
            return false;
    }
    if (hll_encoding(buf_bytes(b)) == HLL_DENSE)
        hll_dense_fill(b->p, max);
    return true;
}

/* ---- counting ---- */

static void raise_run(void *ctx, uint32_t index, const struct run *r)
{
    uint8_t *max = (uint8_t *)ctx + index;
    for (uint32_t i = 0; r->value && i < r->n; i++) {
        if (max[i] < r->value)
            max[i] = r->value;
    }
}

/* ---- dense registers and bytes: four registers are three bytes ---- */

#if defined(__x86_64__)
/* With AVX-512 VBMI, 64 registers take 48 bytes, and masks keep every access within the value. */
#define WITH_VBMI  __attribute__((target("avx512f,avx512bw,avx512vbmi")))
#define WIDE_BYTES 0xffffffffffffull

WITH_VBMI static void merge_wide(const uint8_t *p, uint8_t *max)
{
    const __m512i six_apart = _mm512_add_epi64(
        _mm512_set1_epi64(0x0706050403020100),
        _mm512_mullox_epi64(_mm512_set_epi64(7, 6, 5, 4, 3, 2, 1, 0), _mm512_set1_epi64(6 * EACH_BYTE)));
    const __m512i shifts = _mm512_set1_epi64(0x2a241e18120c0600), low = _mm512_set1_epi8(HLL_REGISTER_MAX);
    for (uint32_t i = 0; i < HLL_REGISTERS; i += 64, p += 48) {
        __m512i w = i + 64 < HLL_REGISTERS ? _mm512_loadu_si512(p) : _mm512_maskz_loadu_epi8(WIDE_BYTES, p);
        w = _mm512_and_si512(_mm512_multishift_epi64_epi8(shifts, _mm512_permutexvar_epi8(six_apart, w)), low);
        _mm512_storeu_si512(max + i, _mm512_max_epu8(w, _mm512_loadu_si512(max + i)));
    }
}

WITH_VBMI static void fill_wide(uint8_t *p, const uint8_t *registers)
{
    uint8_t three_of_four[64] = { 0 };
    for (unsigned k = 0; k < 48; k++)
        three_of_four[k] = (uint8_t)(k + k / 3);
    const __m512i together = _mm512_loadu_si512(three_of_four);
    for (uint32_t i = 0; i < HLL_REGISTERS; i += 64, p += 48) {
        __m512i pairs = _mm512_maddubs_epi16(_mm512_loadu_si512(registers + i), _mm512_set1_epi16(1 << 14 | 1));
        __m512i fours = _mm512_madd_epi16(pairs, _mm512_set1_epi32(1 << 28 | 1));
        _mm512_mask_storeu_epi8(p, WIDE_BYTES, _mm512_permutexvar_epi8(together, fours));
    }
}
#endif

void hll_dense_fill(char *v, const uint8_t registers[static HLL_REGISTERS])
{
    uint8_t *bytes = (uint8_t *)v + HLL_HEADER;
    uint32_t i = 0;
#if defined(__x86_64__)
    if (__builtin_cpu_supports("avx512vbmi")) {
        fill_wide(bytes, registers);
        return;
    }
    if (__builtin_cpu_supports("avx2")) {
        hll_avx2_pack(bytes, registers);
        i = HLL_AVX2_REGISTERS;
    }
#endif
    for (uint8_t *p = bytes + i / 4 * 3; i < HLL_REGISTERS; i += 4, p += 3) {
        const uint8_t *r = registers + i;
        p[0] = (uint8_t)(r[0] | r[1] << 6);
        p[1] = (uint8_t)(r[1] >> 2 | r[2] << 4);
        p[2] = (uint8_t)(r[2] >> 4 | r[3] << 2);
    }
}

static void merge_dense(const uint8_t *bytes, uint8_t *max)
{
    uint32_t i = 0;
#if defined(__x86_64__)
    if (__builtin_cpu_supports("avx512vbmi")) {
        merge_wide(bytes, max);
        return;
    }
    if (__builtin_cpu_supports("avx2")) {
        hll_avx2_raise(bytes, max);
        i = HLL_AVX2_REGISTERS;
    }
#endif
    for (const uint8_t *p = bytes + i / 4 * 3; i < HLL_REGISTERS; i += 4, p += 3) {
        uint32_t bits = p[0] | (uint32_t)p[1] << 8 | (uint32_t)p[2] << 16;
        for (unsigned k = 0; k < 4; k++, bits >>= 6) {
            uint8_t v = bits & 63;
            max[i + k] = max[i + k] > v ? max[i + k] : v;
        }
    }
}

bool hll_merge(struct bytes v, uint8_t *max)
{
    if (hll_encoding(v) == HLL_SPARSE)
        return sparse_walk(v, raise_run, max);
    merge_dense((const uint8_t *)v.p + HLL_HEADER, max);
    return true;
}

static double tau(double x)
{
    if (x == 0 || x == 1)
        return 0;
    double y = 1, z = 1 - x, before;
    do {
        x = sqrt(x);
        before = z;
        y *= 0.5;
        z -= pow(1 - x, 2) * y;
    } while (before != z);
    return z / 3;
}

static double sigma(double x)
{
    if (x == 1)
        return INFINITY;
    double y = 1, z = x, before;
    do {
        x *= x;
        before = z;
        z += x * y;
        y += y;
    } while (before != z);
    return z;
}

/* histogram[v]: registers of value v. */
static uint64_t estimate(const uint32_t histogram[HLL_REGISTER_MAX + 1])
{
    const double alpha_infinite = 0.721347520444481703680, m = HLL_REGISTERS;
    double z = m * tau((m - histogram[VALUE_BITS + 1]) / m);
    for (int v = VALUE_BITS; v >= 1; v--) {
        z += histogram[v];
        z *= 0.5;
    }
    z += m * sigma(histogram[0] / m);
    return (uint64_t)llroundl(alpha_infinite * m * m / z);
}

/* Neighbours are counted in different histograms: most registers have one of a few values, and an addition would wait
 * for the one before it. */
uint64_t hll_count_registers(const uint8_t *registers)
{
    enum { APART = 8 };
    uint32_t part[APART][HLL_REGISTER_MAX + 1] = { { 0 } }, histogram[HLL_REGISTER_MAX + 1] = { 0 };
    for (uint32_t i = 0; i < HLL_REGISTERS; i += APART) {
        uint64_t all;
        memcpy(&all, registers + i, sizeof all);
        if (!all) {
            histogram[0] += APART;
            continue;
        }
        for (unsigned k = 0; k < APART; k++)
            part[k][all >> 8 * k & HLL_REGISTER_MAX]++;
    }
    for (unsigned k = 0; k < APART; k++) {
        for (unsigned v = 0; v <= HLL_REGISTER_MAX; v++)
            histogram[v] += part[k][v];
    }
    return estimate(histogram);
}

/* False unless the runs cover exactly all registers. The bytes of a word go to separate histograms, for the same reason
 * as in hll_count_registers. */
static bool sparse_histogram(struct bytes v, uint32_t *histogram)
{
    enum { APART = 4 };
    uint32_t part[APART][SPARSE_VALUE_MAX] = { { 0 } }, total = 0;
    struct word r = { 0 };
    for (size_t at = HLL_HEADER; at < v.n && total <= HLL_REGISTERS; at += sizeof(uint64_t)) {
        uint64_t w = 0, present = ~(uint64_t)0;
        if (v.n - at >= sizeof w) {
            memcpy(&w, v.p + at, sizeof w);
        } else {
            memcpy(&w, v.p + at, v.n - at);
            present >>= 8 * (sizeof w - (v.n - at));
        }
        r = word_parse(w, r.long_heads);
        r.lengths &= present;
        total += word_registers(w, &r);
        uint64_t lengths = r.lengths & r.values;
#pragma GCC unroll 8
        for (unsigned k = 0; k < sizeof w; k++)
            part[k % APART][w >> (8 * k + 2) & 31] += lengths >> 8 * k & 0xff;
    }
    histogram[0] = HLL_REGISTERS;
    for (unsigned value = 1; value <= SPARSE_VALUE_MAX; value++) {
        for (unsigned k = 0; k < APART; k++)
            histogram[value] += part[k][value - 1];
        histogram[0] -= histogram[value];
    }
    return total == HLL_REGISTERS;
}

bool hll_count(struct bytes v, uint64_t *ret_count)
{
    if (hll_encoding(v) == HLL_DENSE) {
        uint8_t registers[HLL_REGISTERS] = { 0 };
        merge_dense((const uint8_t *)v.p + HLL_HEADER, registers);
        *ret_count = hll_count_registers(registers);
        return true;
    }
    uint32_t histogram[HLL_REGISTER_MAX + 1] = { 0 };
    if (!sparse_histogram(v, histogram))
        return false;
    *ret_count = estimate(histogram);
    return true;
}

void hll_decode(struct bytes v, struct buf *text)
{
    const uint8_t *p = (const uint8_t *)v.p + HLL_HEADER, *end = end_of(v);
    struct run r;
    for (; run_read(p, end, &r); p += r.bytes) {
        if (text->n)
            buf_append_char(text, ' ');
        if (r.value)
            buf_printf(text, "v:%u,%u", r.value, r.n);
        else
            buf_printf(text, "%c:%u", r.bytes == 2 ? 'Z' : 'z', r.n);
    }
}
