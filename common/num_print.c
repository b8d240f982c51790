/* Prints doubles. See num.h.
 *
 * The double-conversion library finds the shortest digits that read back as the same value. This file chooses between
 * plain and scientific notation, in the way that replies of Redis 7.2 show (tests/differential/number_texts.py). */
#include <math.h>
#include <stdlib.h>

#include "common/num.h"
#include "common/num_digits.h"

/* DoubleToStringConverter::DoubleToAscii, a public static function of the library that takes only C types. Calling it
 * by its name in the Itanium C++ ABI saves every build a C++ compiler. The name encodes the parameter types, so a
 * library with another signature fails to link. */
void double_to_ascii(double v, int mode, int requested_digits, char *buffer, int buffer_length, bool *ret_negative,
                     int *ret_length, int *ret_point)
    __asm__("_ZN17double_conversion23DoubleToStringConverter13DoubleToAsciiEdNS0_8DtoaModeEiPciPbPiS4_");

struct decimal num_shortest(double v)
{
    enum { MODE_SHORTEST = 0 };
    struct decimal d;
    bool negative;
    double_to_ascii(v, MODE_SHORTEST, 0, d.digits, sizeof d.digits, &negative, &d.n, &d.point);
    return d;
}

static bool needs_exponent(const struct decimal *d)
{
    int decimals = d->n - d->point;
    bool ordinary_size = d->point >= -2 && d->point <= 4; /* from 0.001 to below 10,000 */
    return decimals < -7 || (decimals > 6 && !ordinary_size);
}

char *num_put_digits(char *p, const struct decimal *d, int point)
{
    int first = point > 0 ? 0 : point - 1, end = point > d->n ? point : d->n;
    for (int i = first; i < end; i++) {
        if (i == point)
            *p++ = '.';
        *p++ = i >= 0 && i < d->n ? d->digits[i] : '0';
    }
    return p;
}

static char *put_magnitude(char *p, double v)
{
    if (v <= 0x1p62 && v == (double)(int64_t)v)
        return p + num_format_u64(p, (uint64_t)v);
    if (!isfinite(v))
        return mempcpy(p, isinf(v) ? "inf" : "nan", 3);
    struct decimal d = num_shortest(v);
    if (!needs_exponent(&d))
        return num_put_digits(p, &d, d.point);
    p = mempcpy(num_put_digits(p, &d, 1), d.point > 0 ? "e+" : "e-", 2);
    return p + num_format_u64(p, (uint64_t)abs(d.point - 1));
}

size_t num_format_double(char *dst, double v)
{
    bool negative = signbit(v) && !isnan(v);
    *dst = '-';
    return (size_t)(put_magnitude(dst + negative, fabs(v)) - dst);
}
