/* See tpm_import.h. The file begins with a table of states, of which the first is the permanent one. That is a header
 * and a record around the data of libtpms. */
#include "tpm_import.h"

#include "file_range.h"
#include <dlfcn.h>
#include <errno.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

#define FILE_MAGIC "nilmptws"
#define TPM2_MAGIC UINT32_C(0xab364723)

enum { U16 = 2, U32 = 4 };
enum { FILE_VERSION_AT = 8, STATE_OFFSET_AT = 12, STATE_SIZE_AT = 16, TABLE_END = 24 };            /* little-endian */
enum { RECORD_AT = 10, RECORD_SIZE_AT = 12, DATA_AT = 16, DATA_MAGIC_AT = 18, DATA_END_MIN = 22 }; /* big-endian */
enum { RECORD_PLAIN_DATA = 1, STATE_BYTES_MAX = 1 << 20, CHECK_SECONDS_MAX = 60 };
enum { LIBTPMS_VERSION_2 = 1, LIBTPMS_PERMANENT_STATE = 1 };

static uint32_t (*choose_version)(int version);
static uint32_t (*set_state)(int kind, const void *data, uint32_t size);

void tpm_import__load_library(void)
{
    void *library = dlopen("libtpms.so.0", RTLD_NOW);
    if (library == NULL) {
        return;
    }
    void *functions[] = {dlsym(library, "TPMLIB_ChooseTPMVersion"), dlsym(library, "TPMLIB_SetState")};
    memcpy(&choose_version, &functions[0], sizeof choose_version);
    memcpy(&set_state, &functions[1], sizeof set_state);
}

/* swtpm would fail every start of the machine for data that the library refuses. Damaged data can crash it. */
static bool is_accepted(const char *data, size_t size)
{
    int status = 0;
    if (choose_version == NULL || set_state == NULL) {
        return true;
    }
    const pid_t pid = fork();
    if (pid == 0) {
        alarm(CHECK_SECONDS_MAX);
        _exit(choose_version(LIBTPMS_VERSION_2) != 0 || set_state(LIBTPMS_PERMANENT_STATE, data, (uint32_t)size) != 0);
    }
    if (pid < 0) {
        core_oom();
    }
    while (waitpid(pid, &status, 0) < 0 && errno == EINTR) {
    }
    return WIFEXITED(status) && WEXITSTATUS(status) == 0;
}

static bool is_blank(const struct buf *file)
{
    return file->len == 0 || (file->data[0] == 0 && memcmp(file->data, file->data + 1, file->len - 1) == 0);
}

enum tpm_verdict tpm_import__read(const struct buf *file, struct buf *state)
{
    if (is_blank(file)) {
        return TPM_UNUSED;
    }
    if (file->len < TABLE_END || memcmp(file->data, FILE_MAGIC, strlen(FILE_MAGIC)) != 0 ||
        file->data[FILE_VERSION_AT] != 1) {
        return TPM_UNREADABLE;
    }
    const uint64_t at = number__little(file->data + STATE_OFFSET_AT, U32);
    const uint64_t size = number__little(file->data + STATE_SIZE_AT, U32);
    if (at == 0) {
        return TPM_UNUSED;
    }
    if (size < DATA_END_MIN || size > STATE_BYTES_MAX || at + size > file->len) {
        return TPM_UNREADABLE;
    }
    const char *found = file->data + at;
    const uint64_t data_size = number__big(found + RECORD_SIZE_AT, U32);
    if (number__big(found + RECORD_AT, U16) != RECORD_PLAIN_DATA || data_size != size - DATA_AT ||
        number__big(found + DATA_MAGIC_AT, U32) != TPM2_MAGIC || !is_accepted(found + DATA_AT, data_size)) {
        return TPM_UNREADABLE;
    }
    buf_add(state, found, size);
    return TPM_USABLE;
}
