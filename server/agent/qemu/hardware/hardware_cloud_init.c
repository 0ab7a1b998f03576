/* The disk of source=cloud-init:config: a CD for cloud-init's data source NoCloud, for images without an agent. */
#include "hardware_parts.h"
#include "proto/core/passing.h"
#include "server/agent/qemu/iso.h"
#include <stdcountof.h>
#include <string.h>

#define EMPTY_CONFIG "#cloud-config\n{}\n"

/* The keys user.* are the older names. */
static const char *find_data(const struct device_view *view, const char *name, const char *otherwise)
{
    const char *text = config__get(view->spec, arena_printf(view->arena, "cloud-init.%s", name));
    if (str_empty(text)) {
        text = config__get(view->spec, arena_printf(view->arena, "user.%s", name));
    }
    return str_empty(text) ? otherwise : text;
}

/* The ID changes with the configuration, so that cloud-init runs again. */
static const char *describe_instance(const struct device_view *view)
{
    const char *id = config__get(view->spec, "volatile.cloud-init.instance-id");
    const char *more = config__get(view->spec, "user.meta-data");
    struct buf text = {0};
    buf_puts(&text, "instance-id: ");
    buf_json_string(&text, str_empty(id) ? view->spec->name : id);
    buf_puts(&text, "\nlocal-hostname: ");
    buf_json_string(&text, view->spec->name);
    const char *all = arena_printf(view->arena, "%s\n%s\n", text.data, more != NULL ? more : "");
    buf_free(&text);
    return all;
}

static int write_files(const struct device_view *view, const char *directory, struct error *err)
{
    const struct {
        const char *name, *text;
    } files[] = {{"meta-data", describe_instance(view)},
                 {"user-data", find_data(view, "user-data", EMPTY_CONFIG)},
                 {"vendor-data", find_data(view, "vendor-data", EMPTY_CONFIG)},
                 {"network-config", find_data(view, "network-config", NULL)}};
    for (size_t i = 0; i < countof(files); i++) {
        const char *path = arena_printf(view->arena, "%s/%s", directory, files[i].name);
        if (files[i].text != NULL &&
            file_write_passing(path, files[i].text, strlen(files[i].text), 0600, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

int cloud_init_disk__write(const struct device_view *view, const char *path, struct error *err)
{
    const char *directory = arena_printf(view->arena, "%s.files", path);
    const bool written = dir_remove_all(directory, err) == STATUS_OK && dir_make(directory, 0700, err) == STATUS_OK &&
                         write_files(view, directory, err) == STATUS_OK &&
                         iso__write(view->host, directory, "cidata", path, err) == STATUS_OK;
    dir_remove_all(directory, ERROR_IGNORED); /* the next attempt removes what remains */
    return written ? STATUS_OK : (int)err->code;
}
