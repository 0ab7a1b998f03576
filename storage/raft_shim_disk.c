/* The shim's guards for writing and loading the log and the metadata (N4, N5, N16, N26, G7, G11); see raft_shim.h. */
#include "raft_shim_private.h"

#include "raft_stats.h"
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* Exits because the log or the metadata cannot be written; libraft would continue with a wrong state. */
[[noreturn]] void shim__disk_failed(struct raft_shim *shim, const char *file, int line, const char *what, int rv)
{
    struct error err = ERROR_INIT;
    error_set(&err, STATUS_DATA_LOSS, "%s: %s: %s", what, raft_strerror(rv), shim->io->errmsg);
    if (shim->hooks.lost != NULL) {
        shim->hooks.lost(shim->hooks.ud, err.text);
    }
    core_panic(file, line, "%s", err.text);
}

struct shim_append {
    struct raft_io_append request; /* the shim's request; its `data` points to this struct */
    struct raft_shim *shim;
    struct raft_io_append *original;
    raft_io_append_cb done;
    struct raft_end end;
    unsigned cuts;
    int64_t began_us;
};

/* Records that the log on disk reaches `end`. */
void shim__stored(struct raft_shim *shim, struct raft_end end)
{
    if (shim->mark != NULL) {
        raft_mark_raise(shim->mark, end);
    }
    if (shim->owed.term == 0 || raft_end_before(end, shim->owed)) {
        return;
    }
    if (!raft_end_is_replay_mark(shim->owed)) {
        log_info("raft.remembered", "index=%llu term=%llu", (unsigned long long)end.index,
                 (unsigned long long)end.term);
    }
    shim->owed = (struct raft_end){0, 0};
}

static void append_done(struct raft_io_append *request, int status)
{
    struct shim_append *append = request->data;
    if (status != 0 && !append->shim->closing) { /* N5 */
        shim__disk_failed(append->shim, __FILE__, __LINE__, "raft log: write failed", status);
    }
    if (status == 0 && append->cuts == append->shim->cuts) {
        shim__stored(append->shim, append->end);
    }
    histogram_record_since(&raft_fsync_duration, append->began_us);
    append->done(append->original, status);
    free(append);
}

/* N4: if append or truncate fails immediately, libraft frees entries twice or its caches diverge. */
int shim__append(struct raft_io *io, struct raft_io_append *request, const struct raft_entry entries[], unsigned n,
                 raft_io_append_cb done)
{
    struct raft_shim *shim = shim__of(io);
    struct shim_append *append = xcalloc(1, sizeof *append);
    append->request.data = append;
    append->shim = shim;
    append->original = request;
    append->done = done;
    append->began_us = histogram_now_us();
    for (unsigned i = 0; i < n; i++) {
        covey_assert(entries[i].buf.len % 8 == 0); /* R5: other lengths are refused earlier */
        raft_sizes_push(&shim->sizes, entries[i].buf.len);
    }
    append->end = (struct raft_end){entries[n - 1].term, shim->sizes.first + shim->sizes.count - 1};
    append->cuts = shim->cuts;
    int rv = shim->original.append(io, &append->request, entries, n, append_done);
    if (rv != 0) {
        shim__disk_failed(shim, __FILE__, __LINE__, "raft log: append failed", rv);
    }
    return 0;
}

/* Called before the log is truncated. */
void shim__cut(struct raft_shim *shim, struct raft_end end)
{
    shim->cuts++;
    /* lost entries stay recorded until the log has grown past them */
    if (shim->mark != NULL && shim->owed.term == 0) {
        raft_mark_lower(shim->mark, end);
    }
}

int shim__truncate(struct raft_io *io, raft_index index)
{
    struct raft_shim *shim = shim__of(io);
    if (index < shim->sizes.first + shim->sizes.count) { /* otherwise there is nothing to truncate */
        shim__cut(shim, (struct raft_end){raft_shim_term_of(shim->raft, index - 1), index - 1});
    }
    int rv = shim->original.truncate(io, index);
    if (rv != 0) {
        shim__disk_failed(shim, __FILE__, __LINE__, "raft log: truncate failed", rv);
    }
    raft_sizes_cut_back(&shim->sizes, index); /* this also runs before every append */
    return 0;
}

/* Records that `term` is on disk. */
static void term_stored(struct raft_shim *shim, raft_term term)
{
    shim->disk_term = term;
    shim->disk_term_known = true;
    if (shim->first_term != 0 || term == 0) {
        return;
    }
    /* N25: at a later start, the term on disk can be later than that of any entry, and would keep the member from
     * voting although a candidate has its promotion. Only that vote depends on this write. */
    shim->first_term = term;
    if (shim->mark != NULL) {
        shim->mark->first_term = term;
        if (!raft_mark_set(shim->mark, shim->mark->end)) {
            log_warn("raft.mark", "error=\"%s\"", strerror(errno));
        }
    }
}

/* N26: a member that starts empty receives the log from its beginning. After a recovery, that log has old
 * configurations in which the member was a voter. It must not act on them, also after a restart. */
static void begin_replay(struct raft_shim *shim, raft_term term)
{
    shim->owed = (struct raft_end){term, 0};
    if (shim->mark != NULL && !raft_mark_set(shim->mark, shim->owed)) {
        snprintf(shim->io->errmsg, sizeof shim->io->errmsg, "%s", strerror(errno));
        shim__disk_failed(shim, __FILE__, __LINE__, "raft mark: not written", RAFT_IOERR);
    }
}

/* G7: writing the term clears the vote on disk until the vote is written again, so an unchanged term is not written. */
int shim__set_term(struct raft_io *io, raft_term term)
{
    struct raft_shim *shim = shim__of(io);
    if (shim->disk_term_known && shim->disk_term == term) {
        return 0;
    }
    if (shim->disk_term == 0) {
        begin_replay(shim, term);
    }
    int rv = shim->original.set_term(io, term);
    if (rv != 0) { /* N4 */
        shim__disk_failed(shim, __FILE__, __LINE__, "raft metadata: term not written", rv);
    }
    term_stored(shim, term);
    return 0;
}

int shim__set_vote(struct raft_io *io, raft_id id)
{
    int rv = shim__of(io)->original.set_vote(io, id);
    if (rv != 0) { /* N4 */
        shim__disk_failed(shim__of(io), __FILE__, __LINE__, "raft metadata: vote not written", rv);
    }
    return 0;
}

/* This member's position in the last configuration on disk. */
struct membership {
    bool only_voter; /* this member is the only voter */
    bool others;     /* there are other members, voters or not */
};

static struct membership company_in(const struct raft_configuration *configuration, raft_id id)
{
    struct membership membership = {false, false};
    bool votes = false, others_vote = false;
    for (unsigned i = 0; i < configuration->n; i++) {
        bool own = configuration->servers[i].id == id, voter = configuration->servers[i].role == RAFT_VOTER;
        votes = votes || (own && voter);
        others_vote = others_vote || (!own && voter);
        membership.others = membership.others || !own;
    }
    membership.only_voter = votes && !others_vote;
    return membership;
}

static struct membership company_of(raft_id id, const struct raft_snapshot *snapshot, const struct raft_entry *entries,
                                    size_t n)
{
    struct membership membership = {false, false};
    for (size_t i = n; i > 0; i--) {
        if (entries[i - 1].type == RAFT_CHANGE) {
            struct raft_configuration configuration;
            raft_configuration_init(&configuration);
            if (raft_configuration_decode(&entries[i - 1].buf, &configuration) ==
                0) { /* on failure it frees its own allocations */
                membership = company_in(&configuration, id);
                raft_configuration_close(&configuration);
            }
            return membership;
        }
    }
    return snapshot != NULL ? company_in(&snapshot->configuration, id) : membership;
}

/* G11: an only voter leads immediately in the term that it finds on disk, which already had a leader. Entries that were
 * sent to stand-bys in that term but are missing here would be replaced by different ones with the same index and term.
 * The member therefore starts in a new term. */
static int load_new_term(struct raft_shim *shim, raft_term *term, raft_id *voted_for)
{
    int rv = shim->original.set_term(shim->io, *term + 1);
    if (rv == 0) {
        *term += 1;
        *voted_for = 0;
    }
    return rv;
}

static struct raft_end end_of(const struct raft_snapshot *snapshot, raft_index start, const struct raft_entry *entries,
                              size_t n)
{
    struct raft_end end = {0, 0}, last = {0, 0};
    if (snapshot != NULL) {
        end = (struct raft_end){snapshot->term, snapshot->index};
    }
    if (n > 0) {
        last = (struct raft_end){entries[n - 1].term, start + n - 1};
    }
    return raft_end_before(end, last) ? last : end;
}

/* N16: detects entries that are missing from the disk. Returns true if other voters may have them; an only voter can
 * only continue. */
static bool lost_entries(struct raft_shim *shim, struct raft_end end, bool alone)
{
    if (shim->mark == NULL || !raft_end_before(end, shim->mark->end)) {
        return false;
    }
    log_error("raft.forgot",
              "term=%llu index=%llu had_term=%llu had_index=%llu text=\"the end of the log is damaged and lost%s\"",
              (unsigned long long)end.term, (unsigned long long)end.index, (unsigned long long)shim->mark->end.term,
              (unsigned long long)shim->mark->end.index,
              alone ? "" : "; this member only votes for members that have it");
    if (alone) {
        raft_mark_lower(shim->mark, end);
    } else {
        shim->owed = shim->mark->end;
    }
    return !alone;
}

/* N26: continues a replay that a restart interrupted. If the configuration reached so far names this member as the only
 * voter, libraft would make it the leader at once. libraft therefore starts under an ID that no configuration has. */
static void resume_replay(struct raft_shim *shim, bool only_voter)
{
    shim->owed = shim->mark->end;
    if (only_voter) {
        shim->hidden_id = shim->raft->id;
        shim->raft->id = RAFT_WIRE_NUMBER_MAX;
    }
}

int shim__load(struct raft_io *io, raft_term *term, raft_id *voted_for, struct raft_snapshot **snapshot,
               raft_index *start_index, struct raft_entry *entries[], size_t *n_entries)
{
    struct raft_shim *shim = shim__of(io);
    int rv = shim->original.load(io, term, voted_for, snapshot, start_index, entries, n_entries);
    struct membership membership = {false, false};
    struct raft_end end = {0, 0};
    if (rv == 0) {
        membership = company_of(shim->raft->id, *snapshot, *entries, *n_entries);
        end = end_of(*snapshot, *start_index, *entries, *n_entries);
    }
    bool replaying = rv == 0 && shim->mark != NULL && raft_end_is_replay_mark(shim->mark->end) &&
                     raft_end_before(end, shim->mark->end);
    if (shim->alone && (membership.others || replaying)) { /* the loaded data is freed when the process exits */
        shim->foreign = true;
        return RAFT_BADID;
    }
    if (replaying) {
        resume_replay(shim, membership.only_voter);
    }
    /* A replay mark does not reveal lost entries, so a replay that continues is treated as if it had lost some. */
    if (replaying ? *term != 0 : rv == 0 && (lost_entries(shim, end, membership.only_voter) || membership.only_voter)) {
        rv = load_new_term(shim, term, voted_for);
        if (rv != 0) { /* the loaded data is freed when the process exits */
            shim__disk_failed(shim, __FILE__, __LINE__, "raft metadata: term not written", rv);
        }
    }
    if (rv == 0) {
        shim->first_term = shim->mark != NULL && *term != 0 ? shim->mark->first_term : 0;
        term_stored(shim, *term);
        shim__stored(shim, end);
        raft_sizes_cut_back(&shim->sizes, *start_index);
        for (size_t i = 0; i < *n_entries; i++) {
            raft_sizes_push(&shim->sizes, (*entries)[i].buf.len);
        }
        if (*snapshot != NULL && (*snapshot)->n_bufs == 1) {
            shim->last_snapshot_bytes = (*snapshot)->bufs[0].len;
            shim->restore_index = (*snapshot)->index;
        }
    }
    return rv;
}
