/* A fingerprint of the change times of files, for pools that cannot compare a volume with a snapshot. It applies the
 * rule in server/model/unchanged.h to whole volumes, so the order is: unchanged_now_ns(), a flush of the file systems,
 * and fingerprint__add(). Any thread. */
#ifndef COVEY_SERVER_AGENT_STORAGE_FINGERPRINT_H
#define COVEY_SERVER_AGENT_STORAGE_FINGERPRINT_H

#include <openssl/evp.h>
#include <stdint.h>

enum { FILES_FINGERPRINT_SIZE = 65 };

struct fingerprint {
    EVP_MD_CTX *digest;
    int64_t began_ns;
    bool reliable;
};

/* `began_ns` is a result of unchanged_now_ns() from before the flush. Needs fingerprint__end(). */
void fingerprint__begin(struct fingerprint *fingerprint, int64_t began_ns);
/* Adds the files in a volume's directory, with or without those in `rootfs`. Blocks on the disk. */
void fingerprint__add(struct fingerprint *fingerprint, const char *volume, bool with_root);
/* `out` is "" if a later change might keep the value: a file is not settled, or could not be examined. */
void fingerprint__end(struct fingerprint *fingerprint, char out[FILES_FINGERPRINT_SIZE]);

#endif
