/* Reads and writes of a disk's file that bypass the page cache. A copy through the cache costs more CPU time than its
 * encryption, and evicts the data of other instances. Any thread, but one at a time for each descriptor; blocks. */
#ifndef COVEY_SERVER_AGENT_TRANSFER_DIRECT_IO_H
#define COVEY_SERVER_AGENT_TRANSFER_DIRECT_IO_H

#include <stddef.h>
#include <stdint.h>

enum { DIRECT_IO_ALIGNMENT = 4096 }; /* the data's address and its offset must agree modulo this */

struct byte_range {
    int64_t start, end;
};
/* Finds the first data at or after the aligned offset `from`. The range is widened to aligned ends, up to `size`. Both
 * ends are `size` if only holes follow. Returns false and sets errno after a failure. */
bool direct_io__find_data(int file, int64_t from, int64_t size, struct byte_range *out);

/* The memory is aligned, and costs nothing until it is used. */
uint8_t *direct_io__allocate(size_t bytes);
void direct_io__free(uint8_t *buffer, size_t bytes);

/* Both use the cache for a short range, for unaligned ends, and where the file system has no direct I/O. They change
 * the descriptor's flags. They return false and set errno unless they have transferred the whole range. */
bool direct_io__read(int file, uint8_t *data, size_t length, int64_t offset);
bool direct_io__write(int file, uint8_t *data, size_t length, int64_t offset);

#endif
