/* A machine's UEFI variables, in the format of EDK II. A store that does not suit the firmware is converted: its
 * variables are copied into the firmware's template, and the former file is kept. */
#include "machine.h"
#include "server/agent/storage/machine_volume.h"
#include "server/model/machines/uefi_store.h"
#include <errno.h>
#include <fcntl.h>
#include <stdcountof.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define NEW_NAME MACHINE_NVRAM_NAME ".new"
#define PREVIOUS_NAME MACHINE_NVRAM_NAME ".previous"
#define DAMAGED_NAME MACHINE_NVRAM_NAME ".damaged"

enum { FILE_BYTES_MAX = 64 << 20, ERASED = 0xff };

/* ---- the conversion ---- */

static bool configures_secure_boot(const struct uefi_variable *one)
{
    static const char *const names[] = {"PK", "KEK", "db", "dbx", "SecureBootEnable", "CustomMode", "VendorKeysNv"};
    for (size_t i = 0; i < countof(names); i++) {
        if (uefi_variable_has_name(one, names[i])) {
            return true;
        }
    }
    return false;
}

static void collect(const struct buf *store, bool of_secure_boot, struct buf *out)
{
    for (struct uefi_variable one = {0}; uefi_store_next(store, &one);) {
        if (configures_secure_boot(&one) == of_secure_boot) {
            buf_add(out, one.data, one.size);
        }
    }
}

/* Replaces the variables in `template` with those of `store`. */
static int convert(const struct buf *store, bool keeps_keys, struct buf *template, struct error *err)
{
    const size_t end = uefi_store_end(template);
    struct buf variables = {0};
    collect(keeps_keys ? store : template, true, &variables);
    collect(store, false, &variables);
    const bool fits = VARIABLES_AT + variables.len <= end;
    if (fits) {
        memset(template->data + VARIABLES_AT, ERASED, end - VARIABLES_AT);
    }
    if (fits && variables.len > 0) {
        memcpy(template->data + VARIABLES_AT, variables.data, variables.len);
    }
    buf_free(&variables);
    return fits
               ? STATUS_OK
               : error_set(err, STATUS_FAILED_PRECONDITION,
                           "The machine's UEFI variables do not fit into the variable store of this member's firmware");
}

/* ---- the files ---- */

struct preparation {
    const char *volume;
    int directory;
    struct buf store, template;
};

static int read_store(struct preparation *work, struct error *err)
{
    int fd = -1;
    if (machine_volume__open_file(work->volume, MACHINE_NVRAM_NAME, &fd, err) != STATUS_OK) {
        return (int)err->code;
    }
    char *path = xasprintf("/proc/self/fd/%d", fd);
    const int status = file_read(path, FILE_BYTES_MAX, &work->store, err);
    free(path);
    close(fd);
    return status == STATUS_OK ? STATUS_OK : error_prefix(err, "Failed to read the firmware's variables");
}

static int write_file(const char *volume, const char *name, const struct buf *content, struct error *err)
{
    int fd = -1;
    if (machine_volume__open_file(volume, name, &fd, err) != STATUS_OK) {
        return (int)err->code;
    }
    errno = ENOSPC; /* for a short write */
    const bool written =
        ftruncate(fd, 0) == 0 &&
        (content->len == 0 || (write(fd, content->data, content->len) == (ssize_t)content->len && fsync(fd) == 0));
    const int status = written ? STATUS_OK : error_errno(err, errno, "Failed to write the firmware's variables");
    close(fd);
    return status;
}

static int replace_store(struct preparation *work, bool keeps_keys, struct error *err)
{
    const bool is_valid = uefi_store_end(&work->store) > 0;
    const char *kept = is_valid ? PREVIOUS_NAME : DAMAGED_NAME;
    if ((is_valid && convert(&work->store, keeps_keys, &work->template, err) != STATUS_OK) ||
        (work->store.len > 0 && write_file(work->volume, kept, &work->store, err) != STATUS_OK) ||
        write_file(work->volume, NEW_NAME, &work->template, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (renameat(work->directory, NEW_NAME, work->directory, MACHINE_NVRAM_NAME) < 0 || fsync(work->directory) < 0) {
        return error_errno(err, errno, "Failed to replace the firmware's variables");
    }
    if (work->store.len > 0) {
        log_warn("machine.variables", "volume=%s kept=%s text=\"%s\"", work->volume, kept,
                 is_valid ? "converted for the firmware" : "not a store of UEFI variables");
    }
    return STATUS_OK;
}

/* The owner of an imported machine may have turned Secure Boot off in the firmware's menu, which keeps the keys. */
static int turn_secure_boot_on(struct preparation *work, struct error *err)
{
    const size_t at = uefi_store_find_off_switch(&work->store);
    int fd = -1;
    if (at == 0) {
        return STATUS_OK;
    }
    if (machine_volume__open_file(work->volume, MACHINE_NVRAM_NAME, &fd, err) != STATUS_OK) {
        return (int)err->code;
    }
    work->store.data[at] = 1;
    const int status = pwrite(fd, work->store.data + at, 1, (off_t)at) == 1 && fsync(fd) == 0
                           ? STATUS_OK
                           : error_errno(err, errno, "Failed to write the firmware's variables");
    close(fd);
    return status;
}

static int prepare(struct preparation *work, const struct firmware *firmware, struct error *err)
{
    if (file_read(firmware->variables, FILE_BYTES_MAX, &work->template, err) != STATUS_OK ||
        read_store(work, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool enforces = firmware->secure_boot;
    const bool was_unenforced = faccessat(work->directory, MACHINE_UNENFORCED_NAME, F_OK, AT_SYMLINK_NOFOLLOW) == 0;
    const bool keeps_keys = uefi_store_has_platform_key(&work->store) == enforces || (!enforces && was_unenforced);
    /* Firmware with an unknown format keeps any store of its size. */
    const bool suits = work->store.len == work->template.len &&
                       (uefi_store_end(&work->template) == 0 || (keeps_keys && uefi_store_end(&work->store) > 0));
    if (enforces && was_unenforced && turn_secure_boot_on(work, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (enforces && was_unenforced && unlinkat(work->directory, MACHINE_UNENFORCED_NAME, 0) < 0) {
        return error_errno(err, errno, "Failed to remove " MACHINE_UNENFORCED_NAME);
    }
    if (!suits && replace_store(work, keeps_keys, err) != STATUS_OK) {
        return (int)err->code;
    }
    return enforces || was_unenforced ? STATUS_OK
                                      : write_file(work->volume, MACHINE_UNENFORCED_NAME, &(struct buf){0}, err);
}

int variables__prepare(const struct firmware *firmware, const char *volume, struct error *err)
{
    struct preparation work = {.volume = volume};
    if (machine_volume__open_directory(volume, ".", &work.directory, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = prepare(&work, firmware, err);
    close(work.directory);
    buf_free(&work.store);
    buf_free(&work.template);
    return status;
}
