/* The mark of a Raft log: see raft_mark.h. The file holds term, index and their check value, and then the first
 * term and its check value, in one sector. Versions up to 0.2 stored only the first three numbers. */
#include "raft_mark.h"

#include <dirent.h>
#include <endian.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define CHECK 0x434f564559u /* makes an empty file invalid */

bool raft_end_before(struct raft_end a, struct raft_end b)
{
    return a.term != b.term ? a.term < b.term : a.index < b.index;
}

bool raft_end_is_replay_mark(struct raft_end end)
{
    return end.term != 0 && end.index == 0;
}

static bool mark_write(const struct raft_mark *mark)
{
    uint64_t out[5] = {htole64(mark->end.term), htole64(mark->end.index),
                       htole64(mark->end.term ^ ~mark->end.index ^ CHECK), htole64(mark->first_term),
                       htole64(mark->first_term ^ CHECK)};
    return pwrite(mark->fd, out, sizeof out, 0) == (ssize_t)sizeof out;
}

int raft_mark_open(struct raft_mark *mark, const char *dir, struct error *err)
{
    uint64_t in[5] = {0};
    char *path = xasprintf("%s/stored", dir);
    *mark = (struct raft_mark){.dir = dir, .fd = open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0600)};
    ssize_t got = mark->fd >= 0 ? pread(mark->fd, in, sizeof in, 0) : -1;
    int status = got >= 0 ? STATUS_OK : error_errno(err, errno, "%s", path);
    if (got >= (ssize_t)(3 * sizeof *in) && (le64toh(in[0]) ^ ~le64toh(in[1]) ^ CHECK) == le64toh(in[2])) {
        mark->end = (struct raft_end){le64toh(in[0]), le64toh(in[1])};
        mark->first_term = (le64toh(in[3]) ^ CHECK) == le64toh(in[4]) ? le64toh(in[3]) : 0;
    } else if (got > 0) {
        log_warn("raft.mark", "path=\"%s\" error=\"the file is corrupt and is reset\"", path);
    }
    free(path);
    if (status != STATUS_OK) {
        raft_mark_close(mark);
    }
    return status;
}

void raft_mark_close(struct raft_mark *mark)
{
    if (mark->fd >= 0) {
        close(mark->fd);
    }
    mark->fd = -1;
}

void raft_mark_raise(struct raft_mark *mark, struct raft_end end)
{
    if (!raft_end_before(mark->end, end)) {
        return;
    }
    mark->end = end;
    mark->dirty = mark_write(mark); /* a mark that lags is safe */
}

bool raft_mark_set(struct raft_mark *mark, struct raft_end end)
{
    mark->end = end;
    return mark_write(mark) && fdatasync(mark->fd) == 0;
}

void raft_mark_lower(struct raft_mark *mark, struct raft_end end)
{
    if (raft_end_before(end, mark->end) && !raft_mark_set(mark, end)) {
        core_panic(__FILE__, __LINE__, "raft mark: cannot be written: %s", strerror(errno));
    }
}

int raft_mark_end_replay(const char *dir, struct error *err)
{
    struct raft_mark mark;
    int status = raft_mark_open(&mark, dir, err);
    if (status != STATUS_OK) {
        return status;
    }
    if (raft_end_is_replay_mark(mark.end) && !raft_mark_set(&mark, (struct raft_end){0, 0})) {
        status = error_errno(err, errno, "%s/stored", dir);
    }
    raft_mark_close(&mark);
    return status;
}

/* Whether an open segment after the given one holds entries. */
static bool later_segment_has_entries(const char *dir, unsigned long long segment)
{
    DIR *stream = opendir(dir);
    bool found = false;
    for (struct dirent *entry; stream != NULL && !found && (entry = readdir(stream)) != NULL;) {
        unsigned long long number;
        uint64_t format = 0; /* 0 until something is written to the segment */
        if (sscanf(entry->d_name, "open-%llu", &number) != 1 || number <= segment) {
            continue;
        }
        int fd = openat(dirfd(stream), entry->d_name, O_RDONLY | O_CLOEXEC);
        found = fd >= 0 && read(fd, &format, sizeof format) == (ssize_t)sizeof format && format != 0;
        if (fd >= 0) {
            close(fd);
        }
    }
    if (stream != NULL) {
        closedir(stream);
    }
    return found;
}

void raft_mark_flush(struct raft_mark *mark, uint64_t now_ms)
{
    if (mark->dirty && now_ms - mark->flushed_ms >= RAFT_MARK_FLUSH_MS) {
        sync_file_range(mark->fd, 0, 0, SYNC_FILE_RANGE_WRITE); /* starts the writeback without waiting */
        mark->flushed_ms = now_ms;
        mark->dirty = false;
    }
}

void raft_mark_refuse_gap(const char *dir, const char *message)
{
    unsigned long long segment;
    if (strstr(message, "has non-zero trail") != NULL && sscanf(message, "open-%llu", &segment) == 1 &&
        later_segment_has_entries(dir, segment)) {
        core_panic(__FILE__, __LINE__,
                   "raft log: entries in the middle are damaged (%s/open-%llu):"
                   " remove this member from the cluster and let it join again",
                   dir, segment);
    }
}
