/* A URL that names an image in the headers of its response to HEAD: LXD-Image-Hash and LXD-Image-URL. */
#include "download.h"
#include "proto/core/json_text.h"
#include <string.h>

int direct_resolve(const json_t *in, json_t **image, struct error *err)
{
    struct web_answer answer;
    *image = NULL;
    if (web_head(json_text(in, "server"), &answer, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (answer.image_hash[0] == '\0' || answer.image_url[0] == '\0') {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Missing %s header",
                         answer.image_hash[0] == '\0' ? "LXD-Image-Hash" : "LXD-Image-URL");
    }
    const char *path = strchr(answer.image_url, '?') == NULL ? strrchr(answer.image_url, '/') : NULL;
    *image = json_pack("{s:s, s:s, s:i, s:s, s:i, s:i, s:{}, s:[{s:s, s:i}]}", "fingerprint", answer.image_hash,
                       "architecture", "", "size", 0, "filename", path != NULL ? path + 1 : "", "created_at", 0,
                       "expires_at", 0, "properties", "files", "url", answer.image_url, "size", -1);
    return *image != NULL ? STATUS_OK
                          : error_set(err, STATUS_INVALID_ARGUMENT, "The image server's headers are not UTF-8");
}
