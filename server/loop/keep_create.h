/* Creates the file of an io_keep (server/io.h) later, and in any thread. */
#pragma once

#include "server/io.h"

/* For a keep that io_keep_new made without a file. The file belongs to the keep, and it is created in the directory
 * that was the working directory at that time. Returns 0 or -errno. */
int io_keep_create(struct io_keep *, unsigned mode, struct io_file **ret_file);
