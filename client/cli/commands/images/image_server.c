/* Lists the images of a public image server. The client asks that server directly, without a covey server. */
#include "client/cli/commands/image.h"
#include "server/helpers/download/download.h"
#include "server/model/instances/instance_type.h"
#include <string.h>
#include <sys/utsname.h>

/* If `name` is NULL, lists all images. */
static int list_server_images(const char *server, const char *name, json_t **images, struct error *err)
{
    json_t *request = json_object(), *image;
    size_t i;
    *images = NULL;
    int status = web_init(request, err);
    json_decref(request);
    if (status == STATUS_OK) {
        status = streams_list(server, name, images, err);
    }
    json_array_foreach(*images, i, image)
    {
        char made[40];
        time_rfc3339_parts(json_integer_value(json_object_get(image, "created_at")), 0, made, sizeof made);
        json_object_set_new(image, "created_at", json_string(made));
        json_object_set_new(image, "uploaded_at", json_string(made));
        json_object_set_new(image, "public", json_true());
        json_object_del(image, "expires_at");
        json_object_del(image, "files");
    }
    return status;
}

int image_server_list(const char *server, json_t **images, struct error *err)
{
    return list_server_images(server, NULL, images, err);
}

int image_server_find(const char *server, const char *name, bool for_machine, json_t **image, struct error *err)
{
    struct utsname machine = {0};
    json_t *images = NULL, *one = NULL;
    size_t i = 0;
    *image = NULL;
    uname(&machine);
    int status = list_server_images(server, name, &images, err);
    json_array_foreach(images, i, one)
    {
        const bool own = architecture_id(json_text(one, "architecture")) == architecture_id(machine.machine);
        const bool suits = instance_type_is_machine(json_text(one, "type")) == for_machine ||
                           str_prefix(json_text(one, "fingerprint"), name);
        if (status == STATUS_OK && suits && (*image == NULL || own)) {
            json_decref(*image);
            *image = json_incref(one);
        }
    }
    json_decref(images);
    return status != STATUS_OK || *image != NULL
               ? status
               : error_set(err, STATUS_NOT_FOUND, "Image \"%s\" not found on %s", name, server);
}
