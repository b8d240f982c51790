/* A small state file that can be told from its copies, which may be out of date.
 *
 * Its first line is "# file <identity> <label>". The identity is a checksum of the file's own inode number and creation
 * time, so a restored backup does not match it. These functions block until the disk has finished. */
#pragma once

#include "common/bytes.h"

/* Returns the identity of any file, or 0 if it does not exist. */
uint64_t marked_file_identity(const char *path, bool with_size);
/* Returns true if `text`, which was read from `path`, was written there with this label. */
bool marked_file_is_original(const char *path, const char *label, struct bytes text);
/* Replaces the file durably. Returns 0 or -errno. After -EIO, either version may be on the disk. */
int marked_file_replace(const char *path, const char *label, struct bytes text);
/* Makes the file count as a copy, which needs no free space. Returns false if that fails. */
bool marked_file_revoke(const char *path);
