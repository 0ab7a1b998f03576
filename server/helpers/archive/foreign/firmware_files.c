/* See firmware_files.h. */
#include "firmware_files.h"

#include "server/helpers/archive/archive_io.h"
#include "server/model/machines/machine_files.h"
#include "server/model/machines/uefi_store.h"
#include "uefi_import.h"
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#define TPM_DIRECTORY TPM_STATE_PREFIX MACHINE_TPM_DEVICE

static void add_file(json_t *answer, const char *key, const struct buf *content)
{
    if (content->len > 0) {
        char *text = base64_encode(content->data, content->len);
        json_object_set_new(answer, key, json_string(text));
        free(text);
    }
}

void firmware_files__describe(const struct vma_firmware *former, const struct file_range *disk, json_t *answer)
{
    struct buf store = {0};
    uefi_import__create(&former->variables, disk, &store);
    add_file(answer, "variables", &store);
    add_file(answer, "tpm", &former->tpm_state);
    if (uefi_store_has_platform_key(&store) && !uefi_import__enforces(&store)) { /* the start must keep these keys */
        json_object_set_new(answer, "unenforced", json_string(""));
    }
    buf_free(&store);
}

static int give_to_owner(int fd, int directory)
{
    struct stat owner;
    return fd >= 0 && fstat(directory, &owner) == 0 ? fchown(fd, owner.st_uid, owner.st_gid) : -1;
}

/* `content` is a text in Base64, or NULL if there is no such file. */
static int write_file(int directory, const char *name, const json_t *content, struct error *err)
{
    size_t size = 0;
    if (content == NULL) {
        return STATUS_OK;
    }
    uint8_t *data = json_is_string(content) ? base64_decode(json_string_value(content), &size) : NULL;
    if (data == NULL) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The content of the machine's %s is not valid Base64", name);
    }
    const int fd = openat(directory, name, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    const int status = give_to_owner(fd, directory) == 0 && helper__write_all(fd, data, size) == 0 && fsync(fd) == 0
                           ? STATUS_OK
                           : error_errno(err, errno, "Failed to write the machine's %s", name);
    if (fd >= 0) {
        close(fd);
    }
    free(data);
    return status;
}

static int write_tpm(int directory, const json_t *content, struct error *err)
{
    const int fd = mkdirat(directory, TPM_DIRECTORY, 0700) == 0
                       ? openat(directory, TPM_DIRECTORY, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC)
                       : -1;
    int status = give_to_owner(fd, directory) == 0 ? write_file(fd, TPM_IMPORT_FILE, content, err)
                                                   : error_errno(err, errno, "Failed to create " TPM_DIRECTORY);
    if (status == STATUS_OK && fsync(fd) < 0) {
        status = error_errno(err, errno, "Failed to write " TPM_DIRECTORY);
    }
    if (fd >= 0) {
        close(fd);
    }
    return status;
}

int firmware_files__write(const json_t *answer, int directory, struct error *err)
{
    const json_t *tpm = json_object_get(answer, "tpm");
    if (write_file(directory, MACHINE_NVRAM_NAME, json_object_get(answer, "variables"), err) != STATUS_OK ||
        write_file(directory, MACHINE_UNENFORCED_NAME, json_object_get(answer, "unenforced"), err) != STATUS_OK) {
        return (int)err->code;
    }
    return tpm != NULL ? write_tpm(directory, tpm, err) : STATUS_OK;
}
