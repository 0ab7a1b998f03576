/* See splice.h. */
#include "splice.h"
#include <errno.h>
#include <fcntl.h>
#include <unistd.h>

enum { PIECE_BYTES = 1 << 20 };

int helper__splice(int from, int to, int64_t size, struct error *err)
{
    for (int64_t left = size; left > 0;) {
        size_t piece = left < PIECE_BYTES ? (size_t)left : PIECE_BYTES;
        ssize_t n = splice(from, NULL, to, NULL, piece, SPLICE_F_MOVE | SPLICE_F_MORE);
        if (n < 0 && errno == EINVAL) { /* the file system does not support splice */
            char data[65536];
            n = read(from, data, piece < sizeof(data) ? piece : sizeof(data));
            for (ssize_t done = 0; n > 0 && done < n;) {
                ssize_t written = write(to, data + done, (size_t)(n - done));
                if (written < 0 && errno != EINTR) {
                    return error_errno(err, errno, "The transfer was interrupted");
                }
                done += written > 0 ? written : 0;
            }
        }
        if (n < 0 && errno != EINTR) {
            return error_errno(err, errno, "Failed to copy the file");
        }
        if (n == 0) {
            return error_set(err, STATUS_DATA_LOSS, "The file shrank while it was being copied");
        }
        left -= n > 0 ? n : 0;
    }
    return STATUS_OK;
}
