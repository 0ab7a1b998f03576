/* `write-iso`: writes the files of "directory" as the image of a CD with the volume label "label", to "target". The
 * files are the daemon's own, so this needs no confinement. */
#include "iso.h"

#include <archive.h>
#include <archive_entry.h>
#include <errno.h>
#include <fcntl.h>
#include <unistd.h>

enum { COPY_BYTES = 64 << 10 };

static int archive_failure(struct archive *archive, struct error *err)
{
    const char *text = archive_error_string(archive);
    return error_set(err, STATUS_INTERNAL, "Failed to write the image of a CD: %s",
                     text != NULL ? text : "unknown error");
}

static int copy_entry(struct archive *disk, struct archive *iso, struct archive_entry *entry, struct error *err)
{
    static char chunk[COPY_BYTES];
    if (archive_write_header(iso, entry) < ARCHIVE_WARN) {
        return archive_failure(iso, err);
    }
    for (la_ssize_t n;
         archive_entry_filetype(entry) == AE_IFREG && (n = archive_read_data(disk, chunk, sizeof chunk)) != 0;) {
        if (n < 0 || archive_write_data(iso, chunk, (size_t)n) != n) {
            return archive_failure(n < 0 ? disk : iso, err);
        }
    }
    return STATUS_OK;
}

static int copy_tree(struct archive *disk, struct archive *iso, struct error *err)
{
    struct archive_entry *entry = NULL;
    if (archive_read_disk_open(disk, ".") != ARCHIVE_OK) {
        return archive_failure(disk, err);
    }
    for (int result; (result = archive_read_next_header(disk, &entry)) != ARCHIVE_EOF;) {
        if (result < ARCHIVE_WARN || archive_read_disk_descend(disk) < ARCHIVE_WARN) {
            return archive_failure(disk, err);
        }
        if (!str_eq(archive_entry_pathname(entry), ".") && copy_entry(disk, iso, entry, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return archive_write_close(iso) == ARCHIVE_OK ? STATUS_OK : archive_failure(iso, err);
}

int helper__write_iso(const json_t *in, json_t *out, struct error *err)
{
    const char *target = helper__text(in, "target"), *directory = helper__text(in, "directory");
    const int fd = open(target, O_WRONLY | O_CREAT | O_TRUNC | O_NOFOLLOW | O_CLOEXEC, 0600);
    if (fd < 0 || chdir(directory) < 0) {
        return error_errno(err, errno, "Failed to open %s", fd < 0 ? target : directory);
    }
    struct archive *disk = archive_read_disk_new(), *iso = archive_write_new();
    if (disk == NULL || iso == NULL) {
        core_oom();
    }
    /* By default, Rock Ridge would make every file readable for everybody. */
    const bool opened =
        archive_write_set_format_iso9660(iso) == ARCHIVE_OK &&
        archive_write_set_option(iso, "iso9660", "volume-id", helper__text(in, "label")) == ARCHIVE_OK &&
        archive_write_set_option(iso, "iso9660", "rockridge", "strict") == ARCHIVE_OK &&
        archive_write_open_fd(iso, fd) == ARCHIVE_OK;
    const int status = opened ? copy_tree(disk, iso, err) : archive_failure(iso, err);
    archive_read_free(disk);
    archive_write_free(iso);
    close(fd);
    return status;
}
