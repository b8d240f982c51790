/* The web page, which join.py builds from the files of server/http/page. */
#pragma once

#include <stddef.h>

extern const char page_text[];
extern const size_t page_length;
