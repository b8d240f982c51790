/* The file in which a Sentinel or a cluster node keeps its state as a witness of strong mode (common/witness.h). */
#pragma once

#include "common/witness.h"

struct witness_file;

/* Restores the witness from "<config_path>.witness", if that exists. The witness must outlive the result. */
struct witness_file *witness_file_open(const char *config_path, struct witness *);
void witness_file_free(struct witness_file *); /* NULL is allowed. */
/* Saves the witness if it has changed. */
void witness_file_flush(struct witness_file *);
