/* Text files as editors, shells and spreadsheets save them. Every file that users write passes through here before it
 * is parsed, so that parsers see only UTF-8 (or any other extension of ASCII) with LF line endings.
 *
 * UTF-16 is converted, byte order marks at the start of a line are removed, and CR LF and CR become LF. Line numbers
 * stay as an editor shows them. Files that are not text are rejected with the cause. This module does no I/O. */
#pragma once

#include "common/buf.h"

enum textfile_encoding { TEXTFILE_UNKNOWN, TEXTFILE_BYTES, TEXTFILE_UTF16LE, TEXTFILE_UTF16BE };

struct textfile { /* starts zeroed */
    enum textfile_encoding encoding;
    bool commands; /* for textfile_decode_commands: control characters and line endings stay */
    bool mid_line, after_cr;
    bool converted; /* the text differed in more than CR LF and byte order marks */
};

/* Decodes the next part of a file, appends it to `out`, and removes it from `in`. A few bytes may stay in `in` unless
 * `last` is set. The first part decides the encoding, so it should have 4 KB if the file does.
 * Returns NULL, or a constant that completes the sentence "The file ...". */
const char *textfile_feed(struct textfile *, struct buf *in, bool last, struct buf *out);

/* Decodes a whole file in place; the result is that of textfile_feed, and `text` is unchanged on failure. */
const char *textfile_decode(struct buf *text);
/* The same for files with one command per line, such as redis.conf. In a line whose first word is next to a no-break
 * space, as in text that was copied from a web page, all no-break spaces become spaces. Elsewhere they may be part of a
 * value, and stay. Control characters are left to the parser, because they are harmless in a comment.
 * In a file that has LF, a CR inside quotes or between the words of a command stays, too.
 * *ret_converted is optional; see struct textfile. */
const char *textfile_decode_commands(struct buf *text, bool *ret_converted);

/* Finds what a line of such a file contains, outside of quotes, that its author probably did not intend: an invisible
 * character, typographic quotes, or a trailing comment. Returns a sentence that names it, or NULL. */
const char *textfile_pitfall(struct bytes line);

/* The length of the no-break space (U+00A0, U+2007 or U+202F) at the start of the text, or 0. */
size_t textfile_hard_space(struct bytes text);
