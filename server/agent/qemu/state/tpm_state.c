/* See tpm_state.h. The directories belong to swtpm, which a guest may have taken over, so no link is followed. */
#include "tpm_state.h"

#include "server/agent/storage/machine_volume.h"
#include "server/agent/system/helper.h"
#include "server/agent/system/limits.h"
#include "server/agent/system/step.h"
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <sys/sendfile.h>
#include <sys/stat.h>
#include <unistd.h>

/* The register CTRL_START of the TPM's interface, which is 1 until a command has been answered. */
#define READ_BUSY_REGISTER "xp /1wx 0xfed4004c"

enum {
    STATE_BYTES_MAX = 8 << 20,  /* a full TPM has a few hundred KiB */
    COMMAND_MS_MAX = 20 * 1000, /* generating a key takes seconds */
    COMMAND_POLL_MS = 2,
    OPEN_FILE = O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC,
};

/* Returns the part, which the caller releases, or NULL. */
static json_t *find_tpm(const struct part_owner *machine)
{
    json_t *parts = devices__recorded(machine->host, machine->key, "now"), *found = NULL;
    for (size_t i = 0; i < json_array_size(parts) && found == NULL; i++) {
        found =
            parts__kind(json_array_get(parts, i)) == &machine_tpm_part ? json_incref(json_array_get(parts, i)) : NULL;
    }
    json_decref(parts);
    return found;
}

static const char *directory_name(const json_t *part)
{
    return basename(part_text(part, "state"));
}

/* Calls `act` for each entry, "." and ".." too, until it returns an errno value. Returns that value. */
static int for_each_entry(int directory, int (*act)(int directory, const char *name, void *ud), void *ud)
{
    const int fd = openat(directory, ".", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    DIR *list = fd >= 0 ? fdopendir(fd) : NULL;
    int reason = list == NULL ? errno : 0;
    for (const struct dirent *entry; list != NULL && reason == 0 && (entry = readdir(list)) != NULL;) {
        reason = act(directory, entry->d_name, ud);
    }
    if (list != NULL) {
        closedir(list);
    } else if (fd >= 0) {
        close(fd);
    }
    return reason;
}

static int flush_entry(int directory, const char *name, void *ud)
{
    const int fd = openat(directory, name, O_RDONLY | OPEN_FILE);
    const int reason = fd >= 0 && fsync(fd) < 0 ? errno : 0;
    if (fd >= 0) {
        close(fd);
    }
    return reason;
}

/* Returns a descriptor, or -1 with errno set. */
static int open_current(const json_t *part)
{
    return open(part_text(part, "state"), O_RDONLY | O_DIRECTORY | OPEN_FILE);
}

int tpm_state__flush(const struct part_owner *machine, struct error *err)
{
    json_t *part = find_tpm(machine);
    if (part == NULL) {
        return STATUS_OK;
    }
    const int directory = open_current(part);
    const int reason = directory >= 0 ? for_each_entry(directory, flush_entry, NULL) : errno;
    if (directory >= 0) {
        close(directory);
    }
    json_decref(part);
    return reason == 0 ? STATUS_OK : error_errno(err, reason, "Failed to flush the state of the TPM");
}

/* ---- another pool ---- */

/* Pausing the guest does not wait for the TPM's current command, which may still change its files. */
static int await_idle(const struct part_owner *machine, struct error *err)
{
    const int64_t until = time_mono_ms() + (int64_t)COMMAND_MS_MAX * host_patience;
    for (; time_mono_ms() < until; poll(NULL, 0, COMMAND_POLL_MS)) {
        json_t *text = NULL;
        if (qemu__qmp(machine->host, machine->key, "human-monitor-command",
                      json_pack("{s:s}", "command-line", READ_BUSY_REGISTER), -1, &text, err) != STATUS_OK) {
            return (int)err->code;
        }
        const bool idle = json_is_string(text) && strstr(json_string_value(text), ": 0x00000000") != NULL;
        json_decref(text);
        if (idle) {
            return STATUS_OK;
        }
    }
    return error_set(err, STATUS_DEADLINE_EXCEEDED, "The TPM did not finish its command within %d s",
                     COMMAND_MS_MAX / 1000);
}

static int remove_entry(int directory, const char *name, void *ud)
{
    return unlinkat(directory, name, 0) < 0 && errno != EISDIR ? errno : 0;
}

struct state_copy {
    int directory;
    int64_t bytes;
};

static int copy_file(int from, const struct stat *st, const char *name, struct state_copy *copy)
{
    if (st->st_size > STATE_BYTES_MAX - copy->bytes) {
        return EFBIG;
    }
    copy->bytes += st->st_size;
    const int to = openat(copy->directory, name, O_WRONLY | O_CREAT | O_EXCL | OPEN_FILE, 0600);
    if (to < 0) {
        return errno;
    }
    errno = ENOSPC; /* for a short write */
    const bool copied =
        fchown(to, st->st_uid, st->st_gid) == 0 && sendfile(to, from, NULL, (size_t)st->st_size) == st->st_size;
    const int reason = copied ? 0 : errno;
    close(to);
    return reason;
}

static int copy_entry(int directory, const char *name, void *ud)
{
    struct stat st;
    const int from = openat(directory, name, O_RDONLY | OPEN_FILE);
    if (from < 0) {
        return errno;
    }
    int reason = fstat(from, &st) < 0 ? errno : 0;
    if (reason == 0 && S_ISREG(st.st_mode)) {
        reason = copy_file(from, &st, name, ud);
    }
    close(from);
    return reason;
}

/* The new volume has the files of the time when the move began. Returns an errno value. */
static int replace_files(const json_t *part, int directory)
{
    const int current = open_current(part);
    if (current < 0) {
        return errno;
    }
    int reason = for_each_entry(directory, remove_entry, NULL);
    if (reason == 0) {
        reason = for_each_entry(current, copy_entry, &(struct state_copy){directory, 0});
    }
    close(current);
    return reason != 0 ? reason : for_each_entry(directory, flush_entry, NULL);
}

static int copy_state(const struct part_owner *machine, const json_t *part, const char *volume, struct error *err)
{
    int directory = -1;
    if (await_idle(machine, err) != STATUS_OK ||
        machine_volume__open_directory(volume, directory_name(part), &directory, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int reason = replace_files(part, directory);
    close(directory);
    return reason == 0 ? STATUS_OK : error_errno(err, reason, "Failed to copy the state of the TPM");
}

int tpm_state__copy(const struct part_owner *machine, const char *volume, struct error *err)
{
    json_t *part = find_tpm(machine);
    const int status = part != NULL ? copy_state(machine, part, volume, err) : STATUS_OK;
    json_decref(part);
    return status;
}

int tpm_state__pivot(const struct part_owner *machine, const char *volume, struct error *err)
{
    json_t *part = find_tpm(machine);
    if (part == NULL) {
        return STATUS_OK;
    }
    char *lock = hardware__file(machine, part, "lock");
    json_t *in =
        json_pack("{s:s, s:o}", "lock", lock, "state", json_sprintf("%s/rootfs/%s", volume, directory_name(part)));
    free(lock);
    json_decref(part);
    return host__helper(machine->host, "redirect-tpm", in, HELPER_START_MS_MAX, NULL, err);
}
