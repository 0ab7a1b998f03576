/* A part of an uploaded file, such as one disk of an OVA. What has to be decompressed or joined is appended to the same
 * file, so that the upload stays one file. Untrusted input: call these in a confined child. Blocks on the disk. */
#ifndef COVEY_HELPERS_ARCHIVE_FILE_RANGE_H
#define COVEY_HELPERS_ARCHIVE_FILE_RANGE_H

#include "proto/core/core.h"
#include "server/model/machines/disk_signature.h"
#include <archive.h>

struct file_range {
    int fd;
    int64_t offset, length;
};

/* Whether the range has these bytes. Any numbers may be passed. */
bool file_range__holds(const struct file_range *range, uint64_t at, uint64_t bytes);
/* Returns false unless all bytes were read. */
bool file_range__read(const struct file_range *range, uint64_t at, void *out, size_t bytes);
/* Reads the first sector, padded with zeros. */
void file_range__read_sector(const struct file_range *range, uint8_t sector[DISK_SECTOR_BYTES]);

uint64_t number__little(const void *at, size_t bytes);
uint64_t number__big(const void *at, size_t bytes);
void number__put_little(void *at, size_t bytes, uint64_t number);

/* Reads a range as a tar archive, or as one entry with its decompressed bytes. */
struct range_reader {
    struct archive *archive;
    struct file_range rest;
    struct gunzip *gunzip;
    struct lzop *lzop;
    uint8_t block[64 << 10];
};
/* Call range_reader__close() after a failure too. Without `tar`, the entry's header has been read. */
int range_reader__open(struct range_reader *reader, const struct file_range *range, bool tar, struct error *err);
/* Without `tar`: reads the next bytes. *got is less than `bytes` only at the end. */
int range_reader__read(struct range_reader *reader, void *out, size_t bytes, size_t *got, struct error *err);
void range_reader__close(struct range_reader *reader);

/* These append to the file `fd` or that of their input, and keep holes. */

/* Appends the data of the archive's current entry, which has at least `bytes`. */
int file_range__extract(int fd, struct archive *archive, int64_t bytes, struct file_range *out, struct error *err);
/* Replaces a compressed range with its content. Leaves any other range as it is. */
int file_range__decompress(struct file_range *range, struct error *err);
/* Appends `part` to *whole, which is empty at first. Nothing else may be appended in between. */
int file_range__join(struct file_range *whole, const struct file_range *part, struct error *err);

#endif
