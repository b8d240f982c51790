/* Shared by the files of DEBUG: handlers of subcommands, called by the table in debug.c. */
#pragma once

#include "server/base/call.h"

/* debug_inside.c */
void debug_object(struct call *);
void debug_digest(struct call *);
void debug_digest_value(struct call *);
void debug_htstats(struct call *);
void debug_htstats_key(struct call *);
void debug_listpack(struct call *);
void debug_quicklist(struct call *);
void debug_stringmatch(struct call *);
void debug_stringmatch_test(struct call *);

/* debug_memory.c */
void debug_mallctl(struct call *);
void debug_sdslen(struct call *);
void debug_leak(struct call *);
void debug_client_eviction(struct call *);
void debug_compact(struct call *);

/* debug_process.c */
void debug_segfault(struct call *);
void debug_panic(struct call *);
void debug_assert(struct call *);
void debug_oom(struct call *);
void debug_restart(struct call *);
void debug_crash_and_recover(struct call *);
