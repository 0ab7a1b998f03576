/* A file of lzop, and one block of LZO1X after two bytes with the size of its content. */
#include "fuzz.h"
#include "server/helpers/archive/foreign/lzop.h"
#include <sys/mman.h>
#include <unistd.h>

static void read_file(const uint8_t *data, size_t len)
{
    const struct file_range range = {memfd_create("upload", MFD_CLOEXEC), 0, (int64_t)len};
    must(range.fd >= 0 && pwrite(range.fd, data, len, 0) == (ssize_t)len);
    struct lzop *lzop = lzop__open(&range);
    struct archive *archive = archive_read_new();
    const void *block = NULL;
    la_ssize_t bytes = lzop != NULL;
    while (bytes > 0) {
        bytes = lzop__read(archive, lzop, &block);
    }
    must(bytes == 0 || archive_error_string(archive) != NULL);
    archive_read_free(archive);
    lzop__close(lzop);
    close(range.fd);
}

/* A block that is accepted has written all of its content, whatever the buffer held. */
static void read_block(const uint8_t *data, size_t len)
{
    const size_t bytes = number__little(data, 2) + 1;
    uint8_t *first = xcalloc(bytes, 1), *second = xmalloc(bytes);
    memset(second, UINT8_MAX, bytes);
    if (lzop__decode(data + 2, len - 2, first, bytes)) {
        must(lzop__decode(data + 2, len - 2, second, bytes) && memcmp(first, second, bytes) == 0);
    }
    free(first);
    free(second);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len)
{
    read_file(data, len);
    if (len >= 2) {
        read_block(data, len);
    }
    return 0;
}
