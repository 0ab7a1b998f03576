/* Image archives as the helper reads them: metadata.yaml is found, names of entries are cleaned. libarchive itself is not instrumented. */
#include "fuzz.h"
#include "server/helpers/archive/archive_io.h"
#include <fcntl.h>
#include <sys/mman.h>
#include <unistd.h>

static int file = -1;

int LLVMFuzzerInitialize(int *argc, char ***argv)
{
    file = memfd_create("archive", MFD_CLOEXEC);
    must(file >= 0);
    return 0;
}

static void check_name(const uint8_t *data, size_t len)
{
    char out[4096], *name = xmalloc(len + 1);
    struct error err = ERROR_INIT;
    memcpy(name, data, len);
    name[len] = '\0';
    const char *clean = helper__entry_path(name, out, sizeof(out), &err);
    if (clean == NULL)
        must_tell(err);
    else
        must(*clean != '/' && strcmp(clean, "..") != 0 && strncmp(clean, "../", 3) != 0 && strstr(clean, "/../") == NULL && strlen(clean) <= len);
    free(name);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len)
{
    struct error err = ERROR_INIT;
    check_name(data, len);
    must(ftruncate(file, 0) == 0 && pwrite(file, data, len, 0) == (ssize_t)len);
    json_t *out = NULL;
    int64_t disk_bytes = 0;
    must(lseek(file, 0, SEEK_SET) == 0);
    if (helper__archive_metadata(file, (int64_t)len, len % 2 == 0, &out, &disk_bytes, &err) != STATUS_OK)
        must_tell(err);
    else
        must(json_is_object(out) && disk_bytes >= 0);
    json_decref(out);
    return 0;
}
