/* Binds covey.v1.ImageCatalogs. covey-download asks the server, and reduces its lists to what the response needs. */
#include "images.h"
#include "registry.h"

#include "covey/v1/image_catalog.rpc.h"
#include "server/agent/images/download.h"
#include "server/cluster/noun.h"
#include "server/core/base/project.h"

#include <stdatomic.h>
#include <stdcountof.h>
#include <sys/utsname.h>

enum { LIST_MS = 25000, LISTS_MAX = 4 /* at a time; each can need several hundred MiB */ };

static int ask_server(const Covey__V1__ImageSource *source, struct arena *arena, json_t **out, struct error *err)
{
    static atomic_int running;
    const Covey__Internal__V1__RemoteServer *server = image_server(source, arena);
    struct utsname host = {0};
    uname(&host);
    int status = STATUS_OK;
    if (atomic_fetch_add(&running, 1) >= LISTS_MAX) {
        status = error_because(err, CAUSE_OVERLOADED, STATUS_RESOURCE_EXHAUSTED,
                               "%d catalogs are being read; try again shortly", LISTS_MAX);
    } else {
        json_t *in =
            json_pack("{s:s, s:s, s:s, s:{s:s, s:s}}", "server", server->url, "certificate", server->certificate,
                      "architecture", host.machine, "proxies", "https", server->proxy, "ignore", server->proxy_ignore);
        status = host_run_downloader(the_daemon->host, "catalog", in, LIST_MS, out, err);
    }
    atomic_fetch_sub(&running, 1);
    return status;
}

static char *copy_text(const json_t *value, struct arena *arena)
{
    return arena_strdup(arena, json_is_string(value) ? json_string_value(value) : "");
}

static Covey__V1__CatalogImage *to_message(const json_t *image, struct arena *arena)
{
    const json_t *aliases = json_object_get(image, "aliases");
    Covey__V1__CatalogImage *out = arena_alloc(arena, sizeof *out);
    covey__v1__catalog_image__init(out);
    out->description = copy_text(json_object_get(image, "description"), arena);
    out->type = copy_text(json_object_get(image, "type"), arena);
    out->size = json_integer_value(json_object_get(image, "size"));
    out->aliases = arena_alloc(arena, (json_array_size(aliases) + 1) * sizeof(void *));
    for (; out->n_aliases < json_array_size(aliases); out->n_aliases++) {
        out->aliases[out->n_aliases] =
            copy_text(json_object_get(json_array_get(aliases, out->n_aliases), "name"), arena);
    }
    return out;
}

static int get_image_catalog(struct rpc_call *call, const Covey__V1__GetImageCatalogRequest *request,
                             Covey__V1__ImageCatalog **response, struct error *err, void *ud)
{
    struct arena *arena = rpc_arena(call);
    Covey__V1__ImageSource source = COVEY__V1__IMAGE_SOURCE__INIT;
    json_t *answer = NULL;
    source.type = "image";
    source.protocol = "simplestreams";
    source.server = request->server;
    source.certificate = request->certificate;
    if (!str_prefix(request->server, "https://")) {
        return error_invalid(err, "server", "server: must be an https:// URL");
    }
    if (image_server_admit(project_or_default(request->project), &source, err) != STATUS_OK ||
        ask_server(&source, arena, &answer, err) != STATUS_OK) {
        return (int)err->code;
    }
    const json_t *images = json_object_get(answer, "images");
    Covey__V1__ImageCatalog *out = arena_alloc(arena, sizeof *out);
    covey__v1__image_catalog__init(out);
    out->images = arena_alloc(arena, (json_array_size(images) + 1) * sizeof(void *));
    for (; out->n_images < json_array_size(images); out->n_images++) {
        out->images[out->n_images] = to_message(json_array_get(images, out->n_images), arena);
    }
    json_decref(answer);
    *response = out;
    return STATUS_OK;
}

static void bind_methods(struct daemon *daemon)
{
    static const struct rpc_binding bindings[] = {RPC_METHOD(Api_ImageCatalogs, GetImageCatalog, get_image_catalog)};
    rpc_bind("covey.v1.ImageCatalogs", bindings, countof(bindings), NULL);
}

const struct noun image_catalog_noun = {.bind = bind_methods};
