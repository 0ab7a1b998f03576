/* See guest_memory.h. The memory consists of the unlinked files on a tmpfs that QEMU has open. */
#include "guest_memory.h"

#include "server/agent/qemu/machine.h"
#include "server/helpers/machine/description.h"
#include <dirent.h>
#include <fcntl.h>
#include <linux/magic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/pidfd.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/sysmacros.h>
#include <sys/uio.h>
#include <sys/vfs.h>
#include <unistd.h>

enum {
    PIECE_BYTES = DESCRIPTION_MEMORY_ALIGN_BYTES, /* freeing less would split a transparent huge page */
    FIRST_READ_BYTES = 4096,                      /* suffices for most pieces that are in use */
    READ_BYTES = 128 << 10,
    FILES_MAX = 512,              /* more than the modules that QEMU can have */
    TRACKED_PIECES_MAX = 1 << 24, /* 32 TiB */
    TRIM_BYTES = 64 << 20,        /* so much is allocated before a round of trimming begins */
    TRIM_TRIES = 2,               /* QEMU may be in the middle of a piece at the first */
    BLOCK_BYTES = 512,            /* the unit of st_blocks */
};

struct tracked_file {
    uintptr_t address; /* in QEMU */
    size_t pieces;
    uint8_t *tries; /* that are left for each piece; 0 for those that were in use at the beginning */
};

struct guest_memory {
    int64_t pid;
    int process; /* a pidfd while the memory can be trimmed, or -1 */
    int files[FILES_MAX];
    struct tracked_file tracked[FILES_MAX];
    int64_t trimmed_bytes; /* allocated after the last round of trimming */
    bool is_trimming;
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
    memory->pid = hardware__number(status, "pid");
    memory->process = -1;
    char *path = xasprintf("/proc/%lld/fd", (long long)memory->pid);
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

/* ---- while the guest runs ----
 * A hole could lose a write that follows the check for zeros. The kernel is asked to reclaim the pages instead: it
 * drops those that have only been read, and keeps the data of any other. */

/* Returns the address at which QEMU has mapped the file, or 0. */
static uintptr_t find_mapping(int64_t pid, const struct stat *file)
{
    char *path = xasprintf("/proc/%lld/maps", (long long)pid), *line = NULL;
    char *wanted = xasprintf(" rw-s 00000000 %02x:%02x %llu ", major(file->st_dev), minor(file->st_dev),
                             (unsigned long long)file->st_ino);
    FILE *maps = fopen(path, "re");
    uintptr_t address = 0;
    for (size_t size = 0; maps != NULL && address == 0 && getline(&line, &size, maps) > 0;) {
        address = strstr(line, wanted) != NULL ? (uintptr_t)strtoull(line, NULL, 16) : 0;
    }
    if (maps != NULL) {
        (void)fclose(maps);
    }
    free(line);
    free(wanted);
    free(path);
    return address;
}

/* Returns the first piece from `from` on that has an allocated page, or `pieces`. */
static size_t find_allocated_piece(int file, size_t from, size_t pieces)
{
    const off_t data = lseek(file, (off_t)from * PIECE_BYTES, SEEK_DATA);
    return data >= 0 && (size_t)(data / PIECE_BYTES) < pieces ? (size_t)(data / PIECE_BYTES) : pieces;
}

static struct tracked_file track_file(int64_t pid, int file, size_t pieces_max)
{
    struct stat st;
    struct tracked_file tracked = {.address = fstat(file, &st) == 0 ? find_mapping(pid, &st) : 0};
    if (tracked.address == 0 || (size_t)(st.st_size / PIECE_BYTES) > pieces_max) {
        return tracked;
    }
    tracked.pieces = (size_t)(st.st_size / PIECE_BYTES);
    tracked.tries = xcalloc(tracked.pieces + 1, 1);
    for (size_t piece = 0; piece < tracked.pieces;) {
        const size_t used = find_allocated_piece(file, piece, tracked.pieces);
        memset(tracked.tries + piece, TRIM_TRIES, used - piece);
        piece = used + 1;
    }
    return tracked;
}

static int64_t measure_allocated(const struct guest_memory *memory)
{
    int64_t bytes = 0;
    for (size_t i = 0; i < memory->count; i++) {
        struct stat st;
        bytes += fstat(memory->files[i], &st) == 0 ? (int64_t)st.st_blocks * BLOCK_BYTES : 0;
    }
    return bytes;
}

struct guest_memory *guest_memory__track(const struct part_owner *machine)
{
    struct guest_memory *memory = guest_memory__open(machine);
    size_t pieces = 0;
    for (size_t i = 0; i < memory->count; i++) {
        memory->tracked[i] = track_file(memory->pid, memory->files[i], TRACKED_PIECES_MAX - pieces);
        pieces += memory->tracked[i].pieces;
    }
    memory->process = pieces > 0 ? pidfd_open((pid_t)memory->pid, 0) : -1;
    memory->trimmed_bytes = measure_allocated(memory);
    return memory;
}

/* A piece that the guest has begun to use is left alone, because the kernel would move it to the swap. */
static void reclaim_piece(struct guest_memory *memory, size_t piece)
{
    const struct tracked_file *tracked = &memory->tracked[memory->current];
    if (!has_only_zeros(memory, memory->files[memory->current], (off_t)piece * PIECE_BYTES)) {
        tracked->tries[piece] = 0;
        return;
    }
    tracked->tries[piece]--;
    // NOLINTNEXTLINE(performance-no-int-to-ptr): the address is one of another process
    const struct iovec range = {(void *)(tracked->address + piece * PIECE_BYTES), PIECE_BYTES};
    if (syscall(SYS_process_madvise, memory->process, &range, (size_t)1, MADV_PAGEOUT, 0U) < 0) {
        close(memory->process); /* Linux before 5.10 lacks the call */
        memory->process = -1;
    }
}

/* Returns false at the end of the current file. */
static bool trim_next_piece(struct guest_memory *memory)
{
    const struct tracked_file *tracked = &memory->tracked[memory->current];
    size_t piece = (size_t)(memory->position / PIECE_BYTES);
    while (piece < tracked->pieces && tracked->tries[piece] == 0) {
        piece++;
    }
    piece = find_allocated_piece(memory->files[memory->current], piece, tracked->pieces);
    if (piece == tracked->pieces) {
        return false;
    }
    if (tracked->tries[piece] > 0) {
        reclaim_piece(memory, piece);
    }
    memory->position = (off_t)(piece + 1) * PIECE_BYTES;
    return true;
}

bool guest_memory__trim(struct guest_memory *memory)
{
    if (memory->process < 0 ||
        (!memory->is_trimming && measure_allocated(memory) < memory->trimmed_bytes + TRIM_BYTES)) {
        return false;
    }
    if (!trim_next_piece(memory)) {
        memory->current++;
        memory->position = 0;
    }
    memory->is_trimming = memory->current < memory->count;
    if (!memory->is_trimming) {
        memory->current = 0;
        memory->trimmed_bytes = measure_allocated(memory);
    }
    return memory->is_trimming;
}

void guest_memory__close(struct guest_memory *memory)
{
    for (size_t i = 0; i < memory->count; i++) {
        close(memory->files[i]);
        free(memory->tracked[i].tries);
    }
    if (memory->process >= 0) {
        close(memory->process);
    }
    free(memory);
}
