/* A fingerprint of the change times of files, for pools that cannot compare a volume with a snapshot. No program can
 * change a file without advancing that time, except through a mapped page that is already dirty. Writing the page back
 * ends this, so the order is: fingerprint__begin(), a flush of the file systems, and fingerprint__add(). Any thread. */
#ifndef COVEY_SERVER_AGENT_STORAGE_FINGERPRINT_H
#define COVEY_SERVER_AGENT_STORAGE_FINGERPRINT_H

#include <openssl/evp.h>
#include <stdbool.h>
#include <time.h>

enum { FILES_FINGERPRINT_SIZE = 65 };

struct fingerprint {
    EVP_MD_CTX *digest;
    struct timespec began;
    bool reliable;
};

/* Returns the earliest time that the kernel can give to a change from now on. */
struct timespec fingerprint__now(void);
/* `began` is a result of fingerprint__now() from before the flush. Needs fingerprint__end(). */
void fingerprint__begin(struct fingerprint *fingerprint, struct timespec began);
/* Adds the files in a volume's directory, with or without those in `rootfs`. Blocks on the disk. */
void fingerprint__add(struct fingerprint *fingerprint, const char *volume, bool with_root);
/* `out` is "" if a later change might keep the value: a file has changed since `began` or could not be read, or its
 * file system is not known to keep change times. */
void fingerprint__end(struct fingerprint *fingerprint, char out[FILES_FINGERPRINT_SIZE]);

#endif
