/* Removes crash leftovers from a Raft directory that raft_uv would treat as corruption. */
#ifndef COVEY_STORAGE_RAFT_TIDY_H
#define COVEY_STORAGE_RAFT_TIDY_H

#include "proto/core/core.h"

/* N19: to truncate a segment, raft_uv writes a shorter copy under its final name and then removes the original. After a
 * crash in between, both exist and every start fails. This removes the copy, which may be incomplete; the original has
 * all of its entries, and the leader truncates them again. Call it before raft_uv loads the log. */
int raft_tidy(const char *dir, struct error *err);

#endif
