/* The entries of a cluster's shared table, as backups keep them.
 *
 * They are held in a keyset. An item's `db` is its enum entry_kind, its `number` is its enum entry_state, and its
 * text is the value. */
#pragma once

#include "keyset.h"
#include "tools/slots/fleet/fleet.h"

enum entry_kind { ENTRY_DIRECTIVE, ENTRY_USER };

enum entry_state {
    ENTRY_SET,
    ENTRY_DELETED,
    ENTRY_REVOKED, /* The user follows the files again. The text has the passwords that they cannot bring back. */
    ENTRY_STATES,
};

/* It skips a kind or a state that a later release has added. */
void entries_add(struct keyset *, struct bytes kind, struct bytes name, struct bytes state, struct bytes value);

/* Adds nothing for a node without a cluster secret. On failure, see the member's `error`. */
bool entries_read(struct member *, struct keyset *ret_entries);
void entries_collect(struct fleet *, struct keyset *ret_entries); /* from one node; it warns if it cannot */
void entries_copy(const struct keyset *from, struct keyset *to);  /* replaces those that `to` has */

/* Appends a line for each: shared KIND "NAME" STATE "VALUE" */
void entries_format(const struct keyset *, struct buf *);
void entries_parse_line(const struct bytes *words, size_t n, struct keyset *ret_entries); /* ignores other lines */
