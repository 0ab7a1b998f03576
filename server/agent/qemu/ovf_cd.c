/* See ovf_cd.h. */
#include "ovf_cd.h"

#include "iso.h"
#include "proto/core/passing.h"
#include "server/model/machines/ovf_environment.h"

static int write_document(const struct device_view *view, const char *path, struct error *err)
{
    const InstanceSpec *spec = view->spec;
    struct device_option *config = arena_alloc(view->arena, (spec->n_config + 1) * sizeof *config);
    struct buf text = {0};
    for (size_t i = 0; i < spec->n_config; i++) {
        config[i] = (struct device_option){spec->config[i]->key, spec->config[i]->value};
    }
    int status = ovf_environment_write(spec->name, config, spec->n_config, &text, err);
    if (status == STATUS_OK) {
        status = file_write_passing(path, text.data, text.len, 0600, err);
    }
    buf_free(&text);
    return status;
}

int ovf_cd__write(const struct device_view *view, const char *path, struct error *err)
{
    const char *directory = arena_printf(view->arena, "%s.files", path);
    const bool written =
        dir_remove_all(directory, err) == STATUS_OK && dir_make(directory, 0700, err) == STATUS_OK &&
        write_document(view, arena_printf(view->arena, "%s/ovf-env.xml", directory), err) == STATUS_OK &&
        iso__write(view->host, directory, "OVF ENV", path, err) == STATUS_OK;
    dir_remove_all(directory, ERROR_IGNORED); /* the next attempt removes what remains */
    return written ? STATUS_OK : (int)err->code;
}
