/* See hll_avx2.h. Both directions go through pairs of registers, one pair in each 16-bit lane. AVX2 cannot shift such
 * lanes by different amounts, but it can multiply them by different powers of two. */
#include "server/types/hll_avx2.h"

#if defined(__x86_64__)
#include <immintrin.h>

#define WITH_AVX2 __attribute__((target("avx2")))

enum { STEP = 32, STEP_BYTES = STEP * 6 / 8 };

/* Three bytes hold two pairs: bits 0 to 11 of the first two bytes, and bits 4 to 15 of the last two. */
WITH_AVX2 void hll_avx2_raise(const uint8_t *packed, uint8_t *max)
{
    const __m256i twelve_per_half = _mm256_setr_epi32(0, 1, 2, 0, 3, 4, 5, 0);
    const __m256i pair_per_lane =
        _mm256_broadcastsi128_si256(_mm_setr_epi8(0, 1, 1, 2, 3, 4, 4, 5, 6, 7, 7, 8, 9, 10, 10, 11));
    const __m256i to_top = _mm256_set1_epi32(1 << 16 | 16);
    const __m256i low_byte = _mm256_set1_epi16(HLL_REGISTER_MAX), high_byte = _mm256_set1_epi16(HLL_REGISTER_MAX << 8);
    for (int left = HLL_AVX2_REGISTERS; left > 0; left -= STEP, max += STEP, packed += STEP_BYTES) {
        __m256i bytes = _mm256_permutevar8x32_epi32(_mm256_loadu_si256((const void *)packed), twelve_per_half);
        __m256i pairs = _mm256_mullo_epi16(_mm256_shuffle_epi8(bytes, pair_per_lane), to_top); /* in bits 4 to 15 */
        __m256i registers = (_mm256_srli_epi16(pairs, 4) & low_byte) | (_mm256_srli_epi16(pairs, 2) & high_byte);
        _mm256_storeu_si256((void *)max, _mm256_max_epu8(registers, _mm256_loadu_si256((const void *)max)));
    }
}

/* Two multiply-adds compute a + 64 b for each pair, and then p + 4096 q for each two pairs. */
WITH_AVX2 void hll_avx2_pack(uint8_t *packed, const uint8_t *registers)
{
    const __m256i three_of_four =
        _mm256_broadcastsi128_si256(_mm_setr_epi8(0, 1, 2, 4, 5, 6, 8, 9, 10, 12, 13, 14, 0, 0, 0, 0));
    const __m256i join_halves = _mm256_setr_epi32(0, 1, 2, 4, 5, 6, 0, 0);
    const __m256i register_weights = _mm256_set1_epi16(64 << 8 | 1), pair_weights = _mm256_set1_epi32(4096 << 16 | 1);
    for (int left = HLL_AVX2_REGISTERS; left > 0; left -= STEP, registers += STEP, packed += STEP_BYTES) {
        __m256i pairs = _mm256_maddubs_epi16(_mm256_loadu_si256((const void *)registers), register_weights);
        __m256i bytes = _mm256_shuffle_epi8(_mm256_madd_epi16(pairs, pair_weights), three_of_four);
        _mm256_storeu_si256((void *)packed, _mm256_permutevar8x32_epi32(bytes, join_halves));
    }
}
#endif
