/* Declarations shared by the shim's files. */
#ifndef COVEY_STORAGE_RAFT_SHIM_PRIVATE_H
#define COVEY_STORAGE_RAFT_SHIM_PRIVATE_H

#include "raft_shim.h"

/* raft_shim.c */
struct raft_shim *shim__of(struct raft_io *io);
uint64_t shim__now(void *ud);

/* raft_shim_disk.c: the functions of a raft_io, and what a snapshot changes in the log */
[[noreturn]] void shim__disk_failed(struct raft_shim *shim, const char *file, int line, const char *what, int rv);
void shim__stored(struct raft_shim *shim, struct raft_end end);
int shim__append(struct raft_io *io, struct raft_io_append *request, const struct raft_entry entries[], unsigned n,
                 raft_io_append_cb done);
void shim__cut(struct raft_shim *shim, struct raft_end end);
int shim__truncate(struct raft_io *io, raft_index index);
int shim__set_term(struct raft_io *io, raft_term term);
int shim__set_vote(struct raft_io *io, raft_id id);
int shim__load(struct raft_io *io, raft_term *term, raft_id *voted_for, struct raft_snapshot **snapshot,
               raft_index *start_index, struct raft_entry *entries[], size_t *n_entries);

/* raft_shim_snapshot.c */
int shim__snapshot_get(struct raft_io *io, struct raft_io_snapshot_get *request, raft_io_snapshot_get_cb done);
int shim__snapshot_put(struct raft_io *io, unsigned trailing, struct raft_io_snapshot_put *request,
                       const struct raft_snapshot *snapshot, raft_io_snapshot_put_cb done);
void shim__snapshot_decide(struct raft_shim *shim);

#endif
