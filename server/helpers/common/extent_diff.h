/* Finds the parts in which a file may differ from its clone or snapshot, without reading their data. Two files that
 * map an offset to the same block of one file system at the same time have the same bytes there. Only XFS and btrfs are
 * trusted. Needs no privileges, and blocks on the disk. Any thread. */
#ifndef COVEY_HELPERS_COMMON_EXTENT_DIFF_H
#define COVEY_HELPERS_COMMON_EXTENT_DIFF_H

#include <stddef.h>
#include <stdint.h>

/* Takes 64 MiB. Beyond it, the last range extends to the end of the file. */
enum { EXTENT_DIFF_RANGES_MAX = 4 << 20 };

/* The ranges are sorted, do not touch each other, and end within the later file. */
struct extent_diff {
    struct differing_range {
        uint64_t offset, length;
    } * ranges;
    size_t count, capacity;
};

/* Compares two open regular files, which nobody may write to meanwhile. Every byte of `after` outside the ranges
 * exists in `before` too, and has the same value. A range may have equal bytes nevertheless: compressed, inline and
 * moved data always counts as different. Holes and preallocated blocks equal each other. The ranges are widened to
 * multiples of `unit` bytes.
 *
 * Returns false, and leaves *out empty, if the file system cannot tell. Never store a result's evidence instead of
 * `before` itself: the blocks of a deleted file are used again. */
bool extent_diff_find(int before, int after, uint64_t unit, struct extent_diff *out);
/* The same while `after` is being written. The result proves nothing, and only serves to work ahead. */
bool extent_diff_guess(int before, int after, uint64_t unit, struct extent_diff *out);
/* The address on the disk of the byte at `offset`, or 0 for a hole or if it is unknown. Equal addresses only suggest
 * that two files are worth a comparison. */
uint64_t extent_diff_address(int fd, uint64_t offset);
/* The end of the next few hundred extents: an offset above `from`, and at most `to`. */
uint64_t extent_diff_step(int fd, uint64_t from, uint64_t to);
/* Whether a range has one of these bytes. */
bool extent_diff_touches(const struct extent_diff *diff, uint64_t offset, uint64_t length);
void extent_diff_free(struct extent_diff *diff);

#endif
