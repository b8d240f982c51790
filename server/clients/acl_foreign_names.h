/* Names that are valid in the ACL rules of Redis 8 and Valkey 8 and 9, but not commands or categories of Ouro. A rule
 * with such a name grants and denies nothing. It is kept as text, so that ACL SAVE preserves it for a server that has
 * the command. Any other unknown name stays an error, because a misspelled "-flushal" must not pass. */
#pragma once

#include "common/bytes.h"

bool acl_is_newer_name(struct bytes name); /* "vadd", "cluster|migrateslots" or "@json", in any case */
