/* See supervisors.h. */
#include "supervisors.h"

#include "proto/core/fnv.h"
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum { STAT_BYTES_MAX = 1024, BOOT_ID_BYTES = 36, DIRECTORY_PATH_BYTES = 48, RECORD_PATH_BYTES = 320 };

static bool read_short_file(const char *path, char *out, size_t size)
{
    const int fd = open(path, O_RDONLY | O_CLOEXEC);
    const ssize_t length = fd >= 0 ? read(fd, out, size - 1) : -1;
    if (fd >= 0) {
        close(fd);
    }
    out[length > 0 ? length : 0] = '\0';
    return length > 0;
}

bool process_identify(int pid, struct process_identity *out)
{
    char path[64], text[STAT_BYTES_MAX];
    snprintf(path, sizeof path, "/proc/%d/stat", pid);
    const char *after = read_short_file(path, text, sizeof text) ? strrchr(text, ')') : NULL;
    out->pid = pid;
    return after != NULL &&
           sscanf(after + 1, " %*c %d %*s %*s %*s %*s %*s %*s %*s %*s %*s %*s %*s %*s %*s %*s %*s %*s %*s %llu",
                  &out->parent, &out->start_ticks) == 2;
}

/* On some hosts, /run is not emptied by a reboot. */
static const char *boot_id(void)
{
    static char id[BOOT_ID_BYTES + 1];
    if (id[0] == '\0') {
        read_short_file("/proc/sys/kernel/random/boot_id", id, sizeof id);
    }
    return id;
}

/* Each `parent` has its own directory, so that pruning does not read the records that other daemons have left. The name
 * is a hash (FNV-1a); a collision is harmless, because each record repeats its `parent`. */
static void records_directory(const char *parent, char path[DIRECTORY_PATH_BYTES])
{
    const uint32_t hash = fnv32(FNV32_BASIS, parent, strlen(parent));
    snprintf(path, DIRECTORY_PATH_BYTES, SUPERVISORS_DIRECTORY "/%08" PRIx32, hash);
}

static void record_path(const struct process_identity *process, const char *parent, char path[RECORD_PATH_BYTES])
{
    char directory[DIRECTORY_PATH_BYTES];
    records_directory(parent, directory);
    snprintf(path, RECORD_PATH_BYTES, "%s/%d-%llu", directory, process->pid, process->start_ticks);
}

/* Returns the instance's name if the record belongs to this directory, whatever its boot. */
static const char *read_record(const char *path, const char *parent, char record[SUPERVISOR_RECORD_BYTES])
{
    const ssize_t size = readlink(path, record, SUPERVISOR_RECORD_BYTES - 1);
    record[size > 0 ? size : 0] = '\0';
    const char *at = strchr(record, ' ');
    const size_t length = strlen(parent);
    return at != NULL && strncmp(at + 1, parent, length) == 0 && at[1 + length] == '/' ? at + length + 2 : NULL;
}

bool supervisor_record(const struct process_identity *process, const char *parent, const char *name)
{
    char path[RECORD_PATH_BYTES], record[SUPERVISOR_RECORD_BYTES], present[SUPERVISOR_RECORD_BYTES];
    if (snprintf(record, sizeof record, "%s %s/%s", boot_id(), parent, name) >= (int)sizeof record) {
        errno = ENAMETOOLONG;
        return false;
    }
    record_path(process, parent, path);
    if (read_record(path, parent, present) != NULL && strcmp(present, record) == 0) {
        return true;
    }
    if (present[0] != '\0' && strcmp(present, record) != 0) { /* of an earlier boot */
        unlink(path);
    }
    char directory[DIRECTORY_PATH_BYTES];
    records_directory(parent, directory);
    return (mkdir(SUPERVISORS_DIRECTORY, 0700) == 0 || errno == EEXIST) &&
           (mkdir(directory, 0700) == 0 || errno == EEXIST) && (symlink(record, path) == 0 || errno == EEXIST);
}

const char *supervisor_instance(int pid, const char *parent, char record[SUPERVISOR_RECORD_BYTES])
{
    char path[RECORD_PATH_BYTES];
    struct process_identity process;
    if (!process_identify(pid, &process)) {
        return NULL;
    }
    record_path(&process, parent, path);
    const char *name = read_record(path, parent, record);
    return name != NULL && strncmp(record, boot_id(), strlen(boot_id())) == 0 ? name : NULL;
}

void supervisors_prune(const char *parent)
{
    char directory[DIRECTORY_PATH_BYTES], path[RECORD_PATH_BYTES], record[SUPERVISOR_RECORD_BYTES];
    records_directory(parent, directory);
    DIR *all = opendir(directory);
    if (all == NULL) {
        return;
    }
    for (const struct dirent *entry; (entry = readdir(all)) != NULL;) {
        const int pid = atoi(entry->d_name);
        snprintf(path, sizeof path, "%s/%s", directory, entry->d_name);
        /* Another daemon's PIDs may belong to another namespace. */
        if (pid > 0 && kill(pid, 0) < 0 && errno == ESRCH && read_record(path, parent, record) != NULL) {
            unlink(path);
        }
    }
    closedir(all);
}
