/* Reads a stream of changes (changes.h), for the commands that apply and record it. */
#include "changes.h"

#include "server/helpers/archive/archive_io.h"
#include "server/helpers/common/confine.h"
#include <errno.h>
#include <fcntl.h>
#include <string.h>

int changes__damaged(struct error *err)
{
    return error_set(err, STATUS_DATA_LOSS, "The transfer is damaged or ended early");
}

int changes__open_receiver(const json_t *in, struct confined *to, FILE **stream, int *manifest, struct error *err)
{
    static char buffer[CHANGES_BUFFER_BYTES];
    const char *path = helper__text(in, "manifest");
    *to = helper__map(in, err);
    if (err->code != STATUS_OK) {
        return (int)err->code;
    }
    to->attributes = true;
    to->broker = BROKER_WRITE;
    to->folder = open(helper__text(in, "target"), O_RDONLY | O_DIRECTORY | O_CLOEXEC | O_NOFOLLOW);
    if (to->folder < 0) {
        return error_errno(err, errno, "Failed to open the target directory");
    }
    *manifest = *path != '\0' ? open(path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600) : -1;
    if (*path != '\0' && *manifest < 0) {
        return error_errno(err, errno, "Failed to create the manifest");
    }
    *stream = fopen(helper__text(in, "stream"), "re");
    if (*stream == NULL || setvbuf(*stream, buffer, _IOFBF, sizeof buffer) != 0) {
        return error_errno(err, errno, "Failed to open the transfer");
    }
    return STATUS_OK;
}

int changes__get_change(FILE *in, int manifest, char buffer[PIECE_BYTES], uint64_t *change, struct error *err)
{
    while ((*change = changes__get_number(in)) == CHANGE_MANIFEST) {
        size_t size = 0;
        if (!changes__get_bytes(in, buffer, PIECE_BYTES, &size)) {
            return changes__damaged(err);
        }
        if (helper__write_all(manifest, buffer, size) < 0) {
            return error_errno(err, errno, "Failed to write the manifest");
        }
    }
    return STATUS_OK;
}

bool changes__get_name(FILE *in, enum copy_scope scope, char name[NAME_MAX + 1], char path[HELPER_PATH_BYTES_MAX])
{
    const size_t length = strlen(path), space = HELPER_PATH_BYTES_MAX - length;
    return changes__get_text(in, name, NAME_MAX + 1) && *name != '\0' && strchr(name, '/') == NULL &&
           !str_eq(name, ".") && !str_eq(name, "..") && (length > 0 || changes__covers(scope, name)) &&
           (size_t)snprintf(path + length, space, "/%s", name) < space;
}

int metadata__receive(FILE *in, const struct confined *to, const char *path, struct arena *arena,
                      struct file_metadata *out, struct error *err)
{
    if (!metadata__get(in, arena, out)) {
        return changes__damaged(err);
    }
    if (!helper__has_owner(to, out->uid, out->gid)) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "\"%.200s\" belongs to %u:%u, which is outside the instance's UID/GID map on this member",
                         path, out->uid, out->gid);
    }
    return STATUS_OK;
}
