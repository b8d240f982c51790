/* Zipfian draws without a table entry for each key.
 *
 * The ranks are split into bands, each about an eighth wider than the one before. A draw first treats every rank as if
 * it were as popular as the first rank of its band. It then keeps the rank with the probability that corrects this
 * overestimate, and otherwise starts again. The result follows the law exactly. */
#include "tools/bench/keys.h"

#include <math.h>

static void build_bands(struct keys *k)
{
    double total = 0;
    for (uint64_t start = 0; start < k->n; k->bands_n++) {
        uint64_t width = 1 + start / 8;
        if (width > k->n - start)
            width = k->n - start;
        total += (double)width * pow((double)start + 1, -k->exponent);
        k->bands[k->bands_n] = (struct key_band){ .start = start, .width = width, .cumulative_weight = total };
        start += width;
    }
}

void keys_init(struct keys *k, enum distribution dist, uint64_t n, double exponent, uint64_t seed)
{
    *k = (struct keys){ .dist = dist, .n = n, .exponent = exponent };
    prng_init(&k->random, seed);
    if (dist == DIST_ZIPF)
        build_bands(k);
}

static const struct key_band *pick_band(struct keys *k)
{
    double weight = prng_double(&k->random) * k->bands[k->bands_n - 1].cumulative_weight;
    const struct key_band *band = k->bands;
    for (unsigned n = k->bands_n; n > 1; n -= n / 2)
        band += band[n / 2 - 1].cumulative_weight <= weight ? n / 2 : 0;
    return band;
}

uint64_t keys_next_zipf(struct keys *k)
{
    for (;;) {
        const struct key_band *band = pick_band(k);
        uint64_t key = band->start + prng_below(&k->random, band->width);
        double ratio = ((double)band->start + 1) / ((double)key + 1), chance = prng_double(&k->random);
        /* ratio^exponent is at least 1 - exponent * (1 / ratio - 1), which decides most draws without pow(). */
        if (chance * ratio < ratio - k->exponent * (1 - ratio) || chance < pow(ratio, k->exponent))
            return key;
    }
}
