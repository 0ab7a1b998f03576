/* The product list of a simplestreams image server. */
#include "fuzz.h"
#include "proto/core/json_text.h"
#include "server/helpers/download/download.h"

/* The fingerprint becomes a file name. */
static void check_image(const json_t *image)
{
    const char *fingerprint = json_text(image, "fingerprint");
    const size_t files = json_array_size(json_object_get(image, "files"));
    must(strlen(fingerprint) == 64 && strspn(fingerprint, "0123456789abcdef") == 64);
    must(files > 0 && files <= DOWNLOAD_FILES_MAX && json_integer_value(json_object_get(image, "size")) > 0);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len)
{
    json_t *products = json_loadb((const char *)data, len, 0, NULL), *images = json_array();
    json_t *wish = json_pack("{s:s, s:[s], s:s}", "alias", "debian/12/amd64", "architectures", "x86_64", "server", "");
    json_t *chosen = streams_choose(products, wish);
    json_array_append_new(images, chosen);
    streams_newest(products, NULL, images);
    for (size_t i = 0; i < json_array_size(images); i++) {
        check_image(json_array_get(images, i));
    }
    json_decref(wish);
    json_decref(images);
    json_decref(products);
    return 0;
}
