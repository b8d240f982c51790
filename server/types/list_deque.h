/* A listpack with room on both sides, so that elements come and go at its ends without moving the
 * rest:
 *
 *   0   u32   DEQUE_MARK | bytes of the block
 *   4   u16   begin: where in the block the listpack is
 *       room, listpack, room
 *
 * A listpack begins with its size, which has no such mark: so a block is either a bare listpack or
 * one with room, and tells itself which. Small ones (below DEQUE_MIN) are always bare, in blocks of
 * their exact size; so are those larger than the limit given. Readers use deque_lp and see a
 * listpack; who changes it elsewhere than at the ends makes it bare first (deque_to_lp). */
#pragma once

#include "server/types/list.h"

#define DEQUE_MARK   0x80000000u
#define DEQUE_HEADER 6u
#define DEQUE_MIN    512u   /* bytes of a listpack that is given room, at least */
#define DEQUE_MAX    65536u /* bytes of a block with room, at most */

static inline bool deque_is(const uint8_t *block)
{
    uint32_t head;
    memcpy(&head, block, sizeof head);
    return head & DEQUE_MARK;
}

static inline uint8_t *deque_lp(const uint8_t *block)
{
    uint16_t begin;
    if (!deque_is(block))
        return (uint8_t *)block;
    memcpy(&begin, block + 4, sizeof begin);
    return (uint8_t *)block + begin;
}

void deque_free(uint8_t *block);
uint8_t *deque_relocate(uint8_t *block); /* see common/relocate.h */
size_t deque_memory(const uint8_t *block);
uint8_t *deque_to_lp(uint8_t *block); /* takes the block, gives a bare listpack */

/* `limit`: bytes of a block with room, at most. */
void deque_push(uint8_t **block, enum list_end, struct bytes, size_t limit);
/* Pushes one after the other, and makes room for all at once. */
void deque_extend(uint8_t **block, enum list_end, const struct bytes *elements, size_t n, size_t limit);
void deque_pop(uint8_t **block, enum list_end, uint32_t n); /* n <= elements */
