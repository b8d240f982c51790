/* Keeps the keys that a node has to discard, in files named stray-keys-*.rdb.
 *
 * They may be the only copy if an operator has put a backup into the data directory or has forced a takeover, so DOCTOR
 * reports the files until they are restored or deleted. If the node itself wrote the keys before it gave their slots
 * away, they are outdated, and the file's name says so. */
#pragma once

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct node;
struct rdb_load_report;

#define STRAY_KEYS_OUTDATED "-outdated.rdb"

void stray_keys_note_slot_map(const char *nodes_conf); /* Call it before this process writes that file. */
/* Call it once the data is loaded. `snapshot` is NULL unless that came from a file that may be a copied backup. */
void stray_keys_start(struct node *, const struct rdb_load_report *snapshot);
bool stray_keys_save_slots(struct node *, const uint8_t *slots); /* a bitmap; false if they cannot be saved */
void stray_keys_before_sync(struct node *);                      /* keeps a copied snapshot from being replaced */
/* Saves the whole dataset in the background. `origin` names its state, which is saved only once. Returns true if a full
 * sync may replace the data, because the copy is complete or has failed. */
bool stray_keys_save_all(struct node *, uint64_t origin);
bool stray_keys_is_saving(void); /* That copy is running, or waits for another snapshot. */
void stray_keys_find(struct node *, char *ret_path, size_t size); /* the absolute path of one file, or "" */
