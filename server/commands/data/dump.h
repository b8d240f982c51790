/* The handler of RESTORE, which RESTORE-ASKING shares. */
#pragma once

struct call;

void dump_restore(struct call *);
