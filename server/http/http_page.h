/* The page that the HTTP endpoint shows, made of the files of server/http/page (join.py). */
#pragma once

#include <stddef.h>

extern const char page_text[];
extern const size_t page_length;
