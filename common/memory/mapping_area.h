/* The addresses that one system call mapped, which mapping.c divides into mappings and spares.
 *
 * An area records which of its pages may hold something other than zeros. Zeroing a range then writes only those pages,
 * so the gap of a bitmap costs neither time nor memory, even if its pages have been part of another value. All ranges
 * are given as addresses [from, to) within the area. */
#pragma once

#include <stdbool.h>
#include <stddef.h>

struct area;

struct area *area_new(char *p, size_t size); /* All its pages are zero, and it has one reference. */
struct area *area_ref(struct area *);
void area_unref(struct area *); /* frees only the record; NULL is fine */
bool area_is_shared(const struct area *); /* It has more than one reference. */
/* For pages that were moved to the start of `target`. */
void area_copy_marks(struct area *target, const struct area *source, const char *from, const char *to);

void area_mark_written(struct area *, const char *from, const char *to);
/* Asks for huge pages within a range whose content is undefined, until mem_advise_small is called for it. At least its
 * first `small` bytes keep small pages. It touches one page, which is a huge one only if `small` is 0. */
void area_advise_huge(const struct area *, const char *from, const char *to, size_t small);
/* Gets the unmarked pages from the kernel without a fault for each, and as huge pages where whole ones fit. */
void area_populate(const struct area *, const char *from, const char *to);
void area_zero(struct area *, const char *from, const char *to); /* may also zero the rest of the last page */
size_t area_written_bytes(const struct area *, const char *from, const char *to); /* in whole pages */
