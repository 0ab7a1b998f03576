/* See pack_text.h. */
#include "pack_text.h"

#include <archive_entry.h>

int helper__pack_text(struct archive *out, const char *name, const struct buf *text, time_t mtime, struct error *err)
{
    struct archive_entry *entry = archive_entry_new();
    archive_entry_set_pathname(entry, name);
    archive_entry_set_mode(entry, AE_IFREG | 0644);
    archive_entry_set_size(entry, (la_int64_t)text->len);
    archive_entry_set_mtime(entry, mtime, 0);
    const bool written = archive_write_header(out, entry) == ARCHIVE_OK &&
                         archive_write_data(out, text->data, text->len) == (la_ssize_t)text->len;
    archive_entry_free(entry);
    return written ? STATUS_OK
                   : error_set(err, STATUS_UNAVAILABLE, "Failed to write the image: %s", archive_error_string(out));
}
