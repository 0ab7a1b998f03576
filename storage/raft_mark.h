/* Records the furthest position that the Raft log has reached on disk, in the file "stored" beside the log.
 *
 * raft_uv silently drops the damaged end of an open segment. Those entries may have been acknowledged, and a voter that
 * forgot them could elect a leader that never had them. The mark reveals such a loss at the next start. It is written
 * without fsync, so it survives a process crash immediately and a power failure after RAFT_MARK_FLUSH_MS. It may lag
 * behind the log but is never ahead, except for a replay mark (N26): a term with index 0, which says that the log began
 * empty and is incomplete until it holds an entry of that term or a later one. Used on the Raft loop only. */
#ifndef COVEY_STORAGE_RAFT_MARK_H
#define COVEY_STORAGE_RAFT_MARK_H

#include "proto/core/core.h"

enum { RAFT_MARK_FLUSH_MS = 200 };

/* The end of a log. Of two logs, the one with the later end contains every entry committed in the other. */
struct raft_end {
    uint64_t term, index;
};
bool raft_end_before(struct raft_end a, struct raft_end b);
bool raft_end_is_replay_mark(struct raft_end end);

struct raft_mark {
    const char *dir; /* borrowed */
    int fd;
    struct raft_end end; /* zero if unknown */
    uint64_t first_term; /* N25: no earlier than the first term that this log has known; 0 if unknown */
    bool dirty;
    uint64_t flushed_ms;
};

/* Opens or creates the mark in a Raft directory. */
int raft_mark_open(struct raft_mark *mark, const char *dir, struct error *err);
void raft_mark_close(struct raft_mark *mark);
/* Records that the log reaches `end`, unless the mark is already there. */
void raft_mark_raise(struct raft_mark *mark, struct raft_end end);
/* Durably records that the log is about to be truncated to `end`. Exits the process if the write fails. */
void raft_mark_lower(struct raft_mark *mark, struct raft_end end);
/* Durably sets the mark, and stores `first_term`. Returns false and sets errno if the write fails. */
bool raft_mark_set(struct raft_mark *mark, struct raft_end end);
/* Removes the replay mark, if there is one, from the directory of a stopped node. */
int raft_mark_end_replay(const char *dir, struct error *err);
/* Starts the writeback of a raised mark when it is due. Call this often. */
void raft_mark_flush(struct raft_mark *mark, uint64_t now_ms);

/* N17: after a damaged batch, raft_uv drops the rest of the segment and continues with the next one, whose entries then
 * get the dropped indexes. Pass every tracer message here; this exits the process before anything on disk changes. */
void raft_mark_refuse_gap(const char *dir, const char *message);

#endif
