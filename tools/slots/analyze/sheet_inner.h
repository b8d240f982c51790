/* What sheet.c (lines, cells and rows), sheet_layout.c and sheet_number.c share. */
#pragma once

#include "sheet.h"

struct cells {
    int n;     /* without the empty ones at the end; SHEET_CELLS_MAX if there are more */
    int all_n; /* with them */
    struct bytes v[SHEET_CELLS_MAX];
    bool first_quoted, unclosed;
};

/* Cells that were in quotes point into the sheet's `unquoted` buffer, which the next call reuses. */
void sheet_split(struct sheet *, struct bytes line, char separator, struct cells *ret_cells);
bool sheet_is_blank(const struct sheet *, struct bytes line); /* also a comment, or only separators */

enum number_status { NUMBER_OK, NUMBER_INVALID, NUMBER_AMBIGUOUS };
/* Reads a number that is not negative and may have thousands separators. `mark` is the decimal mark, or 0 if it is not
 * known; a number such as 1.200 is then ambiguous. */
enum number_status sheet_number(struct bytes text, char mark, double *ret_number);
/* The decimal mark that this number proves the file to use, or 0. */
char sheet_number_mark(struct bytes text, enum sheet_kind);
