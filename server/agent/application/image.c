/* Reads what an application's image asks for. */
#include "application.h"

#include "server/agent/storage/volumes.h"
#include "server/helpers/init/plan.h"
#include "server/model/instances/oci_process.h"
#include "server/model/instances/oci_rules.h"
#include "start.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

int application__read_image(const char *volume, json_t **out, struct error *err)
{
    struct stat file;
    struct buf text = {0};
    char *path = xasprintf("%s/" OCI_CONFIG_FILE, volume);
    /* The container cannot replace it. An image of a system container may have an unrelated file of this name. */
    const bool exists = lstat(path, &file) == 0 && S_ISREG(file.st_mode) && file.st_size <= OCI_CONFIG_BYTES_MAX;
    const int status = exists ? file_read(path, OCI_CONFIG_BYTES_MAX, &text, err) : STATUS_OK;
    json_t *config = text.len > 0 && status == STATUS_OK ? json_loadb(text.data, text.len, 0, NULL) : NULL;
    *out = oci_process_read(config);
    json_decref(config);
    buf_free(&text);
    free(path);
    return status;
}

json_t *application__started_image(const struct host *host, const char *key)
{
    char *path = runtime_file(host, key, APPLICATION_DIRECTORY "/" STARTED_IMAGE_FILE);
    json_t *image = json_load_file(path, 0, NULL);
    free(path);
    return image;
}

void application__add_key(struct host *host, const InstanceSpec *spec, struct arena *arena,
                          Covey__Internal__V1__InstanceKeys *keys)
{
    char *volume = NULL;
    json_t *image = NULL;
    const bool known = volumes__root(host, spec, &volume, ERROR_IGNORED) == STATUS_OK &&
                       application__read_image(volume, &image, ERROR_IGNORED) == STATUS_OK;
    if (known && (image != NULL || config__get(spec, OCI_INSTANCE_KEY) != NULL)) {
        Covey__Internal__V1__InstanceKeys__VolatileEntry *entry = arena_alloc(arena, sizeof *entry), **entries;
        covey__internal__v1__instance_keys__volatile_entry__init(entry);
        entry->key = OCI_INSTANCE_KEY;
        entry->value = image != NULL ? "true" : "";
        entries = arena_alloc(arena, (keys->n_volatile_ + 1) * sizeof(void *));
        for (size_t i = 0; i < keys->n_volatile_; i++) {
            entries[i] = keys->volatile_[i];
        }
        entries[keys->n_volatile_++] = entry;
        keys->volatile_ = entries;
    }
    json_decref(image);
    free(volume);
}

void application__add_variable(json_t *environment, const char *pair)
{
    const size_t length = strcspn(pair, "=");
    for (size_t i = 0; i < json_array_size(environment); i++) {
        if (strncmp(json_string_value(json_array_get(environment, i)), pair, length + 1) == 0) {
            return;
        }
    }
    if (length > 0 && pair[length] == '=') {
        json_array_append_new(environment, json_string(pair));
    }
}

void application__add_image_variables(json_t *environment, const json_t *image)
{
    const json_t *own = json_object_get(image, "env");
    for (size_t i = json_array_size(own); i > 0; i--) { /* the last one of a name counts */
        application__add_variable(environment, json_string_value(json_array_get(own, i - 1)));
    }
    application__add_variable(environment, "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin");
}

void application__complete_exec(const struct host *host, const char *key,
                                const Covey__Internal__V1__ExecRequest *request, json_t *line)
{
    json_t *image = application__started_image(host, key), *environment = json_object_get(line, "environment");
    if (image == NULL) {
        return;
    }
    application__add_image_variables(environment, image);
    json_object_set_new(line, "sets_home", json_true()); /* the helper reads the container's /etc/passwd */
    if (str_empty(request->cwd)) {
        json_object_set(line, "cwd", json_object_get(image, "cwd"));
    }
    json_decref(image);
}

int application__exit_status(const struct host *host, const char *key)
{
    char text[8] = "", *path = runtime_file(host, key, APPLICATION_DIRECTORY "/" APPLICATION_EXIT_STATUS);
    int64_t status = -1;
    const bool known = readlink(path, text, sizeof text - 1) > 0 && parse_i64(text, 0, UINT8_MAX, &status) == 0;
    free(path);
    return known ? (int)status : -1;
}
