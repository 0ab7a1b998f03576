/* Writes the files that the host has rendered from the image's templates. An existing file keeps its owner and mode. */
#include "agent.h"
#include <errno.h>
#include <fcntl.h>
#include <libgen.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#define HOST_NAME_PATH "/etc/hostname"
#define SEED_PATH "/var/lib/cloud/seed/nocloud-net/meta-data"

static int write_data(const char *path, const uint8_t *data, size_t length, struct error *err)
{
    char *copy = xstrdup(path);
    int status = dir_make(dirname(copy), 0755, err);
    free(copy);
    if (status != STATUS_OK) {
        return status;
    }
    const int file = open(path, O_WRONLY | O_CREAT | O_TRUNC | O_NOCTTY | O_CLOEXEC, 0644);
    bool written = file >= 0;
    for (size_t done = 0; written && done < length;) {
        const ssize_t count = write(file, data + done, length - done);
        written = count > 0;
        done += written ? (size_t)count : 0;
    }
    /* The host forgets the files of a one-time trigger once they are written. */
    status =
        written && fsync(file) == 0 ? file_sync_parent(path, err) : error_errno(err, errno, "Failed to write the file");
    if (file >= 0) {
        close(file);
    }
    return status;
}

/* The guest has already read the file by now. */
static int set_host_name(const uint8_t *data, size_t length, struct error *err)
{
    const uint8_t *newline = memchr(data, '\n', length);
    if (sethostname((const char *)data, newline != NULL ? (size_t)(newline - data) : length) < 0) {
        return error_errno(err, errno, "Failed to set the host name");
    }
    return STATUS_OK;
}

static int write_template(const char *path, const json_t *template, struct error *err)
{
    struct stat st;
    if (json_is_true(json_object_get(template, "create_only")) && lstat(path, &st) == 0) {
        return STATUS_OK;
    }
    if (stat(path, &st) == 0 && !S_ISREG(st.st_mode)) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "it exists and is not a regular file");
    }
    size_t length = 0;
    uint8_t *data = base64_decode(helper__text(template, "data"), &length);
    if (data == NULL) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "its data is not base64");
    }
    int status = write_data(path, data, length, err);
    if (status == STATUS_OK && str_eq(path, HOST_NAME_PATH)) {
        status = set_host_name(data, length, err);
    }
    free(data);
    return status;
}

/* cloud-init chooses its data source before the agent runs. If a seed appears later, this boot would use another source
 * than all later ones, and cloud-init would configure the instance twice. */
int templates__write_all(const json_t *templates, bool *reboots, struct error *err)
{
    const bool had_seed = access(SEED_PATH, F_OK) == 0;
    int status = STATUS_OK;
    for (size_t i = 0; i < json_array_size(templates); i++) {
        const json_t *template = json_array_get(templates, i);
        const char *path = helper__text(template, "path");
        if (write_template(path, template, err) != STATUS_OK) {
            status = error_prefix(err, "Failed to apply the template of \"%.200s\"", path);
        }
    }
    *reboots = !had_seed && access(SEED_PATH, F_OK) == 0 && access("/etc/cloud", F_OK) == 0;
    return status;
}
