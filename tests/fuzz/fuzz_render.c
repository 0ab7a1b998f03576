/* Templates of an uploaded image: rendering ends within its limits, and a refusal has a reason. */
#include "fuzz.h"
#include "server/lib/templates/render.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len)
{
    static json_t *variables;
    struct buf out = {0};
    struct error err = ERROR_INIT;
    if (variables == NULL) {
        variables =
            json_loads("{\"container\":{\"name\":\"c\"},\"config\":{\"a\":\"1\\n\",\"b\":\"x,y\"},\"properties\":{},"
                       "\"list\":[\"a\",1,null,[],{}]}",
                       0, NULL);
    }
    if (template_render((const char *)data, len, variables, &out, &err) != STATUS_OK) {
        must_tell(err);
        must(out.len == 0);
    } else {
        must(out.len <= RENDER_OUTPUT_BYTES_MAX && (out.len == 0 || utf8_valid(out.data, out.len)));
    }
    buf_free(&out);
    return 0;
}
