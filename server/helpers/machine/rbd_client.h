/* covey-rbd's connection to Ceph. It exists only while the file is open, and only once data is needed, so an idle
 * volume has no client. Any thread; all but client__acquire() may block on the network. Failures are negative errno
 * values. */
#ifndef COVEY_SERVER_HELPERS_MACHINE_RBD_CLIENT_H
#define COVEY_SERVER_HELPERS_MACHINE_RBD_CLIENT_H

#include <stddef.h>
#include <stdint.h>

struct client_settings {
    const char *cluster, *user, *pool, *image;
    /* Before its first write, the client stores `record` under `record_prefix` and its address in the metadata of the
     * image `directory`. It refuses to write if that has the key `fence`. */
    const char *directory, *record_prefix, *record, *fence;
};

struct client;
/* All users share one client, which borrows the settings. The last release flushes and disconnects it. */
struct client *client__acquire(const struct client_settings *settings);
void client__release(struct client *client);

/* Beyond its end, the image reads as zeros, and a write extends it. A write may fail later, in client__flush(). */
int client__read(struct client *client, int64_t offset, size_t size, char *out);
int client__write(struct client *client, int64_t offset, size_t size, const char *data);
int client__zero(struct client *client, int64_t offset, int64_t size);
int client__resize(struct client *client, int64_t size);
int client__flush(struct client *client);

/* Returns the first offset from `offset` on that has data, or `end` if none before that has. */
int64_t client__find_data(struct client *client, int64_t offset, int64_t end);
/* Returns an offset up to which there is no hole. It may lie before the next hole. */
int64_t client__find_hole(struct client *client, int64_t offset, int64_t end);
/* Returns the bytes that have data, in the image or its ancestors. This takes one request for each 4 MiB. */
int64_t client__count_data(struct client *client);

#endif
