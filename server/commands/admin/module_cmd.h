/* The list of modules, which MODULE LIST and HELLO share. */
#pragma once

struct call;

void reply_modules(struct call *);
