/* Converts between the packed 6-bit registers of a dense HyperLogLog and one byte per register, with AVX2. The caller
 * must check that the CPU supports it. */
#pragma once

#include "server/types/hll.h"

/* The functions handle only the registers before this one, so that their 32-byte accesses stay within the value. */
enum { HLL_AVX2_REGISTERS = HLL_REGISTERS - 32 };

#if defined(__x86_64__)
void hll_avx2_raise(const uint8_t *packed, uint8_t *max); /* raises each byte of `max` to its register */
void hll_avx2_pack(uint8_t *packed, const uint8_t *registers); /* also overwrites the 8 bytes that follow */
#endif
