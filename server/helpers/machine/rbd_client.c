/* See rbd_client.h. */
#include "rbd_client.h"

#include "proto/core/core.h"
#include "raw_image.h"
#include <errno.h>
#include <pthread.h>
#include <rbd/librbd.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <syslog.h>

enum {
    NAME_BYTES = 128,
    GRANULE_BYTES = 64 << 10,    /* smaller holes count as data */
    WINDOW_BYTES_MIN = 16 << 20, /* of one search for data */
    WINDOW_BYTES_MAX = 1 << 30,
    GROWTH_BYTES = 1 << 30, /* a resize takes much longer than a write */
};

struct client {
    const struct client_settings *settings;
    unsigned users;       /* protected by shared.lock */
    pthread_mutex_t lock; /* protects the other fields */
    rados_t cluster;
    rados_ioctx_t pool;
    rbd_image_t reader, writer;
    char *record_key;
    int64_t written_end;          /* if above 0, the image was extended ahead of the writes, which end here */
    int64_t data_start, data_end; /* a range that had data. Holes are never cached, because a machine may fill them. */
};

static struct {
    pthread_mutex_t lock;
    struct client *client;
} shared = {.lock = PTHREAD_MUTEX_INITIALIZER};

/* ---- the connection; the caller holds the client's lock ---- */

static int configure(rados_t cluster)
{
    /* Writes return before Ceph has them, and reads are not cached. */
    static const char *const options[][2] = {{"rbd_cache", "true"},
                                             {"rbd_cache_policy", "writearound"},
                                             {"rbd_cache_writethrough_until_flush", "false"},
                                             {"client_mount_timeout", "30"},
                                             {"ms_async_op_threads", "1"},
                                             {"admin_socket", ""}};
    int result = rados_conf_read_file(cluster, NULL);
    for (size_t i = 0; i < countof(options) && result == 0; i++) {
        result = rados_conf_set(cluster, options[i][0], options[i][1]);
    }
    return result;
}

static int connect_to_pool(struct client *client)
{
    if (client->pool != NULL) {
        return 0;
    }
    rados_t cluster = NULL;
    char *name = xasprintf("client.%s", client->settings->user);
    int result = rados_create2(&cluster, client->settings->cluster, name, 0);
    free(name);
    if (result < 0) {
        return result;
    }
    if ((result = configure(cluster)) < 0 || (result = rados_connect(cluster)) < 0 ||
        (result = rados_ioctx_create(cluster, client->settings->pool, &client->pool)) < 0) {
        rados_shutdown(cluster);
        return result;
    }
    client->cluster = cluster;
    return 0;
}

/* A member that fences this one sets the key first, and reads the records afterwards. */
static int store_record(struct client *client, rbd_image_t directory)
{
    char *address = NULL, value[1];
    size_t length = sizeof value;
    int result = rados_getaddrs(client->cluster, &address);
    if (result < 0) {
        return result;
    }
    free(client->record_key);
    client->record_key = xasprintf("%s%s", client->settings->record_prefix, address);
    free(address);
    if ((result = rbd_metadata_set(directory, client->record_key, client->settings->record)) < 0) {
        return result;
    }
    result = rbd_metadata_get(directory, client->settings->fence, value, &length);
    if (result == -ENOENT) {
        return 0;
    }
    return result >= 0 || result == -ERANGE ? -ESHUTDOWN : result;
}

static int remove_record(struct client *client, rbd_image_t directory)
{
    return rbd_metadata_remove(directory, client->record_key);
}

static int use_directory(struct client *client, int (*use)(struct client *client, rbd_image_t directory))
{
    rbd_image_t directory = NULL;
    int result = rbd_open(client->pool, client->settings->directory, &directory, NULL);
    if (result == 0) {
        result = use(client, directory);
        rbd_close(directory);
    }
    return result;
}

/* Takes the result of opening the image. QEMU can write its header, and this client may use all objects. */
static int check_objects(int result, rbd_image_t *image)
{
    char id[NAME_BYTES], prefix[NAME_BYTES];
    if (result < 0) {
        *image = NULL;
        return result;
    }
    if (rbd_get_id(*image, id, sizeof id) < 0 || rbd_get_block_name_prefix(*image, prefix, sizeof prefix) < 0 ||
        !raw_image_owns_objects(id, prefix)) {
        rbd_close(*image);
        *image = NULL;
        return -EUCLEAN;
    }
    return 0;
}

static int open_image(struct client *client, bool writes)
{
    const char *name = client->settings->image;
    int result = connect_to_pool(client);
    if (result < 0 || client->writer != NULL) {
        return result;
    }
    if (!writes) {
        return client->reader != NULL
                   ? 0
                   : check_objects(rbd_open_read_only(client->pool, name, &client->reader, NULL), &client->reader);
    }
    result = use_directory(client, store_record);
    return result < 0 ? result : check_objects(rbd_open(client->pool, name, &client->writer, NULL), &client->writer);
}

/* ---- users ---- */

static int get_image(struct client *client, bool writes, rbd_image_t *image, int64_t *size)
{
    uint64_t bytes = 0;
    pthread_mutex_lock(&client->lock);
    int result = open_image(client, writes);
    *image = client->writer != NULL ? client->writer : client->reader;
    pthread_mutex_unlock(&client->lock);
    if (result < 0) {
        syslog(LOG_ERR, "Failed to open RBD image %s: %s", client->settings->image, strerror(-result));
        return result;
    }
    result = rbd_get_size(*image, &bytes);
    *size = (int64_t)bytes;
    return result;
}

struct client *client__acquire(const struct client_settings *settings)
{
    pthread_mutex_lock(&shared.lock);
    if (shared.client == NULL) {
        shared.client = xcalloc(1, sizeof *shared.client);
        shared.client->settings = settings;
        pthread_mutex_init(&shared.client->lock, NULL);
    }
    struct client *client = shared.client;
    client->users++;
    pthread_mutex_unlock(&shared.lock);
    return client;
}

/* The daemon blocklists a client whose record stays. */
static void disconnect(struct client *client)
{
    if (client->reader != NULL) {
        rbd_close(client->reader);
    }
    const bool flushed = client__flush(client) == 0;
    if ((client->writer == NULL || rbd_close(client->writer) == 0) && flushed && client->record_key != NULL) {
        use_directory(client, remove_record);
    }
    if (client->pool != NULL) {
        rados_ioctx_destroy(client->pool);
        rados_shutdown(client->cluster);
    }
    pthread_mutex_destroy(&client->lock);
    free(client->record_key);
    free(client);
}

void client__release(struct client *client)
{
    pthread_mutex_lock(&shared.lock);
    const bool last = --client->users == 0;
    if (last) {
        shared.client = NULL;
    }
    pthread_mutex_unlock(&shared.lock);
    if (last) {
        disconnect(client);
    }
}

/* ---- data ---- */

int client__read(struct client *client, int64_t offset, size_t size, char *out)
{
    rbd_image_t image = NULL;
    int64_t end = 0;
    const int result = get_image(client, false, &image, &end);
    if (result < 0) {
        return result;
    }
    const size_t within = offset < end ? MIN(size, (size_t)(end - offset)) : 0;
    const ssize_t count = within > 0 ? rbd_read(image, (uint64_t)offset, within, out) : 0;
    memset(out + within, 0, size - within);
    if (count < 0) {
        return (int)count;
    }
    return (size_t)count == within ? 0 : -EIO;
}

static int extend_for_write(struct client *client, int64_t end)
{
    uint64_t size = 0;
    pthread_mutex_lock(&client->lock);
    int result = rbd_get_size(client->writer, &size);
    if (result == 0 && (end > (int64_t)size || client->written_end > 0)) {
        client->written_end = MAX(client->written_end, end);
    }
    if (result == 0 && end > (int64_t)size) {
        result = rbd_resize(client->writer, (uint64_t)end + GROWTH_BYTES);
    }
    pthread_mutex_unlock(&client->lock);
    return result;
}

int client__write(struct client *client, int64_t offset, size_t size, const char *data)
{
    rbd_image_t image = NULL;
    int64_t unused = 0;
    int result = get_image(client, true, &image, &unused);
    if (result < 0 || (result = extend_for_write(client, offset + (int64_t)size)) < 0) {
        return result;
    }
    const ssize_t count = rbd_write(image, (uint64_t)offset, size, data);
    if (count < 0) {
        return (int)count;
    }
    return (size_t)count == size ? 0 : -EIO;
}

int client__zero(struct client *client, int64_t offset, int64_t size)
{
    rbd_image_t image = NULL;
    int64_t end = 0;
    const int result = get_image(client, true, &image, &end);
    if (result < 0) {
        return result;
    }
    end = MIN(end, offset + size);
    for (int64_t at = offset; at < end;) { /* librbd's result must fit in an int */
        const int64_t step = MIN(end - at, WINDOW_BYTES_MAX - at % WINDOW_BYTES_MAX);
        const ssize_t count = rbd_write_zeroes(image, (uint64_t)at, (size_t)step, 0, 0);
        if (count < 0) {
            return (int)count;
        }
        at += step;
    }
    return 0;
}

int client__resize(struct client *client, int64_t size)
{
    rbd_image_t image = NULL;
    int64_t now = 0;
    int result = get_image(client, true, &image, &now);
    if (result < 0) {
        return result;
    }
    pthread_mutex_lock(&client->lock);
    result = now != size ? rbd_resize(image, (uint64_t)size) : 0;
    client->written_end = 0;
    pthread_mutex_unlock(&client->lock);
    return result;
}

int client__flush(struct client *client)
{
    pthread_mutex_lock(&client->lock);
    rbd_image_t image = client->writer;
    int result = client->written_end > 0 ? rbd_resize(image, (uint64_t)client->written_end) : 0;
    client->written_end = 0;
    pthread_mutex_unlock(&client->lock);
    if (result == 0 && image != NULL) {
        result = rbd_flush(image);
    }
    return result;
}

/* ---- holes ---- */

struct window {
    int64_t start, end;
    bool has_data[WINDOW_BYTES_MAX / GRANULE_BYTES];
};

static int mark_data(uint64_t offset, size_t size, int exists, void *ud)
{
    struct window *window = ud;
    const int64_t start = MAX((int64_t)offset, window->start), end = MIN((int64_t)(offset + size), window->end);
    for (int64_t at = start - start % GRANULE_BYTES; exists != 0 && at < end; at += GRANULE_BYTES) {
        window->has_data[(at - window->start) / GRANULE_BYTES] = true;
    }
    return 0;
}

/* Returns the first offset from `offset` on whose granule is as wanted, or the window's end. */
static int64_t search_window(const struct window *window, int64_t offset, bool has_data)
{
    while (offset < window->end && window->has_data[(offset - window->start) / GRANULE_BYTES] != has_data) {
        offset += GRANULE_BYTES - offset % GRANULE_BYTES;
    }
    return MIN(offset, window->end);
}

/* Finds the first range with data from `offset` on. It is empty, and at `end`, if there is none. */
static int find_range(struct client *client, int64_t offset, int64_t end, int64_t range[2])
{
    rbd_image_t image = NULL;
    int64_t size = 0;
    int result = get_image(client, false, &image, &size);
    struct window *window = xmalloc(sizeof *window);
    range[0] = range[1] = end;
    size = MIN(size, end);
    for (int64_t bytes = WINDOW_BYTES_MIN; result == 0 && offset < size; bytes = MIN(2 * bytes, WINDOW_BYTES_MAX)) {
        memset(window, 0, sizeof *window);
        window->start = offset - offset % GRANULE_BYTES;
        window->end = MIN(window->start + bytes, size);
        result = rbd_diff_iterate2(image, NULL, (uint64_t)window->start, (uint64_t)(window->end - window->start), 1, 0,
                                   mark_data, window);
        offset = search_window(window, offset, true);
        if (offset < window->end) {
            range[0] = offset;
            range[1] = search_window(window, offset, false);
            break;
        }
    }
    free(window);
    return result;
}

static int find_cached_range(struct client *client, int64_t offset, int64_t end, int64_t range[2])
{
    pthread_mutex_lock(&client->lock);
    const bool known = offset >= client->data_start && offset < client->data_end;
    range[0] = offset;
    range[1] = MIN(client->data_end, end);
    pthread_mutex_unlock(&client->lock);
    const int result = known ? 0 : find_range(client, offset, end, range);
    if (!known && result == 0) {
        pthread_mutex_lock(&client->lock);
        client->data_start = range[0];
        client->data_end = range[1];
        pthread_mutex_unlock(&client->lock);
    }
    return result;
}

int64_t client__find_data(struct client *client, int64_t offset, int64_t end)
{
    int64_t range[2];
    const int result = find_cached_range(client, offset, end, range);
    return result < 0 ? result : range[0];
}

int64_t client__find_hole(struct client *client, int64_t offset, int64_t end)
{
    int64_t range[2];
    const int result = find_cached_range(client, offset, MIN(end, offset + WINDOW_BYTES_MIN), range);
    if (result < 0) {
        return result;
    }
    return range[0] == offset ? range[1] : offset;
}

static int add_data(uint64_t offset, size_t size, int exists, void *ud)
{
    *(int64_t *)ud += exists != 0 ? (int64_t)size : 0;
    return 0;
}

int64_t client__count_data(struct client *client)
{
    rbd_image_t image = NULL;
    int64_t size = 0, bytes = 0;
    int result = get_image(client, false, &image, &size);
    if (result == 0) {
        result = rbd_diff_iterate2(image, NULL, 0, (uint64_t)size, 1, 0, add_data, &bytes);
    }
    return result < 0 ? result : bytes;
}
