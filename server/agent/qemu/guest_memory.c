/* See guest_memory.h. The memory consists of the unlinked files on a tmpfs that QEMU has open. */
#include "guest_memory.h"

#include "machine.h"
#include "server/helpers/machine/description.h"
#include <dirent.h>
#include <fcntl.h>
#include <linux/magic.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/vfs.h>
#include <unistd.h>

enum {
    PIECE_BYTES = DESCRIPTION_MEMORY_ALIGN_BYTES, /* freeing less would split a transparent huge page */
    FIRST_READ_BYTES = 4096,                      /* suffices for most pieces that are in use */
    READ_BYTES = 128 << 10,
    FILES_MAX = 512, /* more than the modules that QEMU can have */
};

struct guest_memory {
    int files[FILES_MAX];
    size_t count, current;
    off_t position; /* in the current file */
    uint8_t data[READ_BYTES];
};

/* A guest may have taken over QEMU, so nothing else is opened. */
static int open_if_memory(int directory, const char *name)
{
    struct stat st;
    struct statfs fs;
    int file = -1;
    const int path = openat(directory, name, O_PATH | O_CLOEXEC);
    if (path < 0) {
        return -1;
    }
    if (fstatfs(path, &fs) == 0 && fs.f_type == TMPFS_MAGIC && fstat(path, &st) == 0 && S_ISREG(st.st_mode) &&
        st.st_nlink == 0) {
        char *link = xasprintf("/proc/self/fd/%d", path);
        file = open(link, O_RDWR | O_NONBLOCK | O_CLOEXEC);
        free(link);
    }
    close(path);
    return file;
}

struct guest_memory *guest_memory__open(const struct part_owner *machine)
{
    struct guest_memory *memory = xcalloc(1, sizeof *memory);
    json_t *status = NULL;
    machine__status(machine->host, machine->key, &status, ERROR_IGNORED); /* no process has the ID 0 */
    char *path = xasprintf("/proc/%lld/fd", (long long)hardware__number(status, "pid"));
    json_decref(status);
    DIR *directory = opendir(path);
    free(path);
    if (directory == NULL) {
        return memory;
    }
    for (const struct dirent *entry; memory->count < FILES_MAX && (entry = readdir(directory)) != NULL;) {
        const int file = open_if_memory(dirfd(directory), entry->d_name);
        if (file >= 0) {
            memory->files[memory->count++] = file;
        }
    }
    closedir(directory);
    return memory;
}

/* Reading a hole through the file allocates nothing. */
static bool has_only_zeros(struct guest_memory *memory, int file, off_t start)
{
    for (off_t done = 0; done < PIECE_BYTES;) {
        const off_t wanted = done == 0 ? FIRST_READ_BYTES : READ_BYTES - done % READ_BYTES;
        const ssize_t count = pread(file, memory->data, (size_t)wanted, start + done);
        if (count <= 0) {
            return count == 0;
        }
        if (memory->data[0] != 0 || memcmp(memory->data, memory->data + 1, (size_t)count - 1) != 0) {
            return false;
        }
        done += count;
    }
    return true;
}

/* Returns false at the end of the current file. */
static bool visit_next_piece(struct guest_memory *memory)
{
    const int file = memory->files[memory->current];
    const off_t data = lseek(file, memory->position, SEEK_DATA);
    if (data < 0 || data > INT64_MAX - PIECE_BYTES) {
        return false;
    }
    const off_t start = data - data % PIECE_BYTES;
    memory->position = start + PIECE_BYTES;
    return !has_only_zeros(memory, file, start) ||
           fallocate(file, FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE, start, PIECE_BYTES) == 0;
}

bool guest_memory__free_zeros(struct guest_memory *memory, int64_t until_ms)
{
    while (memory->current < memory->count) {
        if (time_mono_ms() >= until_ms) {
            return false;
        }
        if (!visit_next_piece(memory)) {
            memory->current++;
            memory->position = 0;
        }
    }
    memory->current = 0;
    return true;
}

void guest_memory__close(struct guest_memory *memory)
{
    for (size_t i = 0; i < memory->count; i++) {
        close(memory->files[i]);
    }
    free(memory);
}
