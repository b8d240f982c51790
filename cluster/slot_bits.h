/* Bitmaps of slots, in the layout of the cluster bus. Scans work on 64 slots at a time. Private to cluster/. */
#pragma once

#include <endian.h>

#include "cluster/wire.h"

#define SLOT_WORDS (CLUSTER_SLOTS / 64)

static inline bool bit_get(const uint8_t *bits, unsigned i)
{
    return bits[i >> 3] >> (i & 7) & 1;
}

static inline void bit_set(uint8_t *bits, unsigned i)
{
    bits[i >> 3] |= (uint8_t)(1 << (i & 7));
}

static inline void bit_clear(uint8_t *bits, unsigned i)
{
    bits[i >> 3] &= (uint8_t)~(1 << (i & 7));
}

/* Bit i of word w stands for slot 64 * w + i. */
static inline uint64_t bits_word(const uint8_t *bits, unsigned w)
{
    uint64_t word;
    memcpy(&word, bits + (size_t)w * sizeof word, sizeof word);
    return le64toh(word);
}

static inline void bits_set_word(uint8_t *bits, unsigned w, uint64_t word)
{
    word = htole64(word);
    memcpy(bits + (size_t)w * sizeof word, &word, sizeof word);
}

/* Returns the first slot of the bitmap at or after `from`, or CLUSTER_SLOTS. */
static inline unsigned bits_next(const uint8_t *bits, unsigned from)
{
    if (from < CLUSTER_SLOTS && bit_get(bits, from))
        return from;
    uint64_t mask = UINT64_MAX << from % 64;
    for (unsigned w = from / 64; w < SLOT_WORDS; w++, mask = UINT64_MAX)
        if (bits_word(bits, w) & mask)
            return w * 64 + (unsigned)__builtin_ctzll(bits_word(bits, w) & mask);
    return CLUSTER_SLOTS;
}

static inline bool bits_overlap(const uint8_t *a, const uint8_t *b)
{
    uint64_t any = 0;
    for (unsigned w = 0; w < SLOT_WORDS; w++)
        any |= bits_word(a, w) & bits_word(b, w);
    return any;
}

/* In a table with an owner for each slot, returns the end of the range that has the same owner as `first`. */
static inline unsigned owners_run_end(const uint16_t *owner, unsigned first)
{
    unsigned last = first;
    for (unsigned block = 512; block; block /= 8)
        while (last + block < CLUSTER_SLOTS && owner[last + block] == owner[last] &&
               memcmp(owner + last, owner + last + 1, block * sizeof *owner) == 0)
            last += block;
    return last;
}

/* Iterates over the slots of a bitmap in ascending order. The body may change the bitmap. */
/* NOLINTNEXTLINE(bugprone-macro-parentheses): the second argument is declared */
#define EACH_BIT(bits, s) for (unsigned s = bits_next(bits, 0); (s) < CLUSTER_SLOTS; (s) = bits_next(bits, (s) + 1))
