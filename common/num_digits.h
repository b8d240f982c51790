/* The digits of a double, for formats with their own rules of notation. */
#pragma once

enum { NUM_DIGITS_MAX = 17 };

/* A number whose decimal point lies after `point` digits. The point may be outside the digits. */
struct decimal {
    char digits[NUM_DIGITS_MAX + 1];
    int n, point;
};

/* Returns the shortest digits that read back as the magnitude of `v`, which must be finite. */
struct decimal num_shortest(double v);
/* Writes the digits with the point after `point` of them, and with zeros in the places between them and the point. A
 * whole number gets no point. Returns the end of the text. */
char *num_put_digits(char *dst, const struct decimal *, int point);
