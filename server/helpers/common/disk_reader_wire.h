/* The two pipes between the daemon and the reader of the files in a disk (../archive/disk_reader.c).
 *
 * A request is one line of JSON. With "length", it reads so many bytes of the file "path" from "offset". Otherwise it
 * has the input of `restic-list`. Each gets one reply: this header, JSON, and the data. The JSON is the output of
 * `restic-list`, or empty for a read, or has "error" and "code". The daemon must not trust a reply. */
#ifndef COVEY_HELPERS_COMMON_DISK_READER_WIRE_H
#define COVEY_HELPERS_COMMON_DISK_READER_WIRE_H

#include <stdint.h>

enum {
    DISK_READER_DATA_BYTES_MAX = 2 << 20, /* libguestfs has messages of 4 MiB */
    DISK_READER_JSON_BYTES_MAX = 3 << 20, /* the answer must fit into one message of the API */
};

struct disk_reader_reply {
    uint32_t json_bytes, data_bytes;
};

#endif
