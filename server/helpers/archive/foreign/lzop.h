/* Decompresses the files of lzop, which older versions of Proxmox VE use for backups. Debian's libarchive would run a
 * program for them, which a confined child cannot do. Untrusted input: call these in such a child. */
#ifndef COVEY_HELPERS_ARCHIVE_LZOP_H
#define COVEY_HELPERS_ARCHIVE_LZOP_H

#include "file_range.h"

/* Returns NULL if the range is in another format. */
struct lzop *lzop__open(const struct file_range *range);
/* The read callback for libarchive. `ud` is the struct lzop. Verifies the checksum of each block. */
la_ssize_t lzop__read(struct archive *archive, void *ud, const void **block);
void lzop__close(struct lzop *lzop); /* accepts NULL */

/* Decodes one block of LZO1X. Returns false unless all of `in` yields exactly `out_bytes`. Pure. */
bool lzop__decode(const uint8_t *in, size_t in_bytes, uint8_t *out, size_t out_bytes);

#endif
