/* Reads a table as people save or paste it: with TABs, commas, semicolons or spaces between cells, with quotes, title
 * and header rows, blank rows and formatted numbers. The layout is inferred from the first rows, and the rest is
 * streamed.
 *
 * Nothing is guessed silently. Whatever is skipped or inferred and could have been meant otherwise is reported as a
 * note, and input that has two likely meanings is an error that names the line. */
#pragma once

#include <stdio.h>

#include "common/textfile.h"

enum sheet_format {
    SHEET_AUTO,
    SHEET_PLAIN, /* no decoding, quotes or header; only the default separator */
    SHEET_CSV,   /* the rows have cells even if they also look like plain lines */
};

struct sheet_options {
    enum sheet_format format;
    char decimal_mark; /* '.' or ','; 0: infer it */
};

struct sheet_report {
    struct buf error; /* "line 3: ...", or a sentence about the file */
    struct buf notes; /* one per line */
};
#define SHEET_REPORT_INIT ((struct sheet_report){ BUF_INIT(BUF_UNLIMITED), BUF_INIT(BUF_UNLIMITED) })
void sheet_report_done(struct sheet_report *);
void sheet_report_print(struct sheet_report *take, const char *path); /* to the standard error */

enum sheet_kind { SHEET_TEXT, SHEET_COUNT /* normally a whole number */, SHEET_AMOUNT };
enum { SHEET_COLUMNS_MAX = 6, SHEET_CELLS_MAX = 64 };

struct sheet_schema {
    const char *layout; /* the columns, for messages */
    char separator;     /* the default: TAB, or ' ' for any number of spaces and TABs */
    bool has_comments;  /* '#' begins one */
    int required, n;    /* columns */
    struct {
        enum sheet_kind kind;
        const char *names; /* in a header, in lower case and without punctuation: "|key|keyname|" */
    } columns[SHEET_COLUMNS_MAX];
};

struct sheet_row {
    struct bytes text[SHEET_COLUMNS_MAX]; /* by column of the schema; valid until the next row is read */
    double number[SHEET_COLUMNS_MAX];     /* 0 if the cell is empty */
};

struct sheet {
    FILE *file;
    const struct sheet_schema *schema;
    struct sheet_options options;
    struct sheet_report *report;
    struct textfile decoder;
    struct buf raw, text; /* before and after decoding */
    size_t at;            /* of the next line in `text` */
    long line;            /* the number of the line that was read last */
    bool at_end;
    const char *noted[16]; /* formats of the notes that were made; each kind appears once */
    /* The layout (sheet_layout.c) */
    char separator;
    long first_line;                /* of the data */
    struct buf header;              /* its line, or empty */
    int cell_of[SHEET_COLUMNS_MAX]; /* the position of each column in a row, or -1 */
    int width;                      /* cells that a row may have */
    bool all_quoted;                /* the first cell of every row is in quotes */
    struct buf unquoted;            /* holds the cells of the current row that were in quotes */
};

/* All functions that return false have put the reason into the report, unless the file has simply ended. */
bool sheet_open(struct sheet *, FILE *, const struct sheet_schema *, const struct sheet_options *,
                struct sheet_report *);
bool sheet_close(struct sheet *); /* returns whether there was no error */
/* Infers the separator, the header row and the decimal mark from the first rows. */
void sheet_find_layout(struct sheet *);
bool sheet_next_row(struct sheet *, struct sheet_row *ret_row); /* after sheet_find_layout */

bool sheet_next_line(struct sheet *, struct bytes *ret_line); /* for a file that is not a table */
/* Takes the first line off *ahead, which starts as sheet_ahead: text that is buffered but has not been read yet. */
struct bytes sheet_ahead(const struct sheet *);
bool sheet_cut_line(struct bytes *ahead, struct bytes *ret_line);
struct bytes sheet_trim(struct bytes);
/* Reads a string in the quotes of redis-cli. The result is valid until the next line is read. */
bool sheet_unescape(struct sheet *, struct bytes quoted, struct bytes *ret_text);

/* Both add the number of the current line, unless that is 0. sheet_fail returns false. */
bool sheet_fail(struct sheet *, const char *format, ...) __attribute__((format(printf, 2, 3)));
void sheet_note(struct sheet *, const char *format, ...) __attribute__((format(printf, 2, 3)));
/* For "%.*s": at most the beginning of a long text. */
#define SHEET_SHOW(text) (int)((text).n < 60 ? (text).n : 60), (text).p
