/* See direct_io.h. The kernel keeps direct and cached access to one file coherent. */
#include "direct_io.h"

#include "server/agent/system/host_context.h"
#include <errno.h>
#include <fcntl.h>
#include <sys/mman.h>
#include <unistd.h>

enum { DIRECT_BYTES_MIN = 256 << 10 }; /* the cache gathers shorter requests, and issues many of them at once */

/* Data that was discarded between the two calls yields one block, so that the caller advances. */
bool direct_io__find_data(int file, int64_t from, int64_t size, struct byte_range *out)
{
    const off_t data = lseek(file, from, SEEK_DATA);
    const off_t hole = data >= 0 ? lseek(file, data, SEEK_HOLE) : -1;
    *out = (struct byte_range){size, size};
    if (hole < 0 || data >= size) {
        return hole >= 0 || errno == ENXIO;
    }
    const int64_t last = hole > data ? hole - 1 : data, end = last - last % DIRECT_IO_ALIGNMENT + DIRECT_IO_ALIGNMENT;
    *out = (struct byte_range){data - data % DIRECT_IO_ALIGNMENT, end < size ? end : size};
    return true;
}

uint8_t *direct_io__allocate(size_t bytes)
{
    void *buffer = mmap(NULL, bytes, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    if (buffer == MAP_FAILED) {
        core_oom();
    }
    madvise(buffer, bytes, MADV_HUGEPAGE); /* small pages work too, but make for smaller requests to the device */
    madvise(buffer, bytes, MADV_DONTFORK); /* otherwise a fork would copy the pages that a device is using */
    return buffer;
}

void direct_io__free(uint8_t *buffer, size_t bytes)
{
    munmap(buffer, bytes);
}

/* Returns the length of the next request, which takes the unaligned ends of a long range by themselves. */
static size_t choose_request(const uint8_t *data, size_t length, int64_t offset, bool *direct)
{
    const size_t head = -(size_t)offset % DIRECT_IO_ALIGNMENT;
    *direct = false;
    if (length < DIRECT_BYTES_MIN || ((uintptr_t)data + head) % DIRECT_IO_ALIGNMENT != 0) {
        return length;
    }
    *direct = head == 0;
    return head > 0 ? head : length - length % DIRECT_IO_ALIGNMENT;
}

static bool transfer(int file, bool writes, uint8_t *data, size_t length, int64_t offset)
{
    for (bool refused = false; length > 0;) {
        bool direct = false;
        const size_t wanted = choose_request(data, length, offset, &direct);
        direct = direct && !refused && fcntl(file, F_SETFL, O_DIRECT) == 0;
        if (!direct && fcntl(file, F_SETFL, 0) < 0) {
            return false;
        }
        const ssize_t count = writes ? pwrite(file, data, wanted, offset) : pread(file, data, wanted, offset);
        if (count > 0) {
            data += count;
            length -= (size_t)count;
            offset += count;
        } else if (count == 0) {
            errno = ENODATA;
            return false;
        } else if (errno == EINVAL && direct) { /* the device needs a larger alignment */
            refused = true;
        } else if (errno != EINTR) {
            return false;
        }
    }
    return true;
}

bool direct_io__read(int file, uint8_t *data, size_t length, int64_t offset)
{
    return transfer(file, false, data, length, offset);
}

bool direct_io__write(int file, uint8_t *data, size_t length, int64_t offset)
{
    return transfer(file, true, data, length, offset);
}
