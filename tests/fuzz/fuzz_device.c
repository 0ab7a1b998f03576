/* The options of a device, one KEY=VALUE per line. */
#include "fuzz.h"
#include "server/model/device_rules.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len)
{
    struct device_option options[DEVICE_OPTIONS_MAX + 1];
    struct device device = {.name = "d", .options = options};
    struct error err = ERROR_INIT;
    char *text = fuzz_text(data, len), *rest = text;
    while (rest != NULL && device.option_count <= DEVICE_OPTIONS_MAX) {
        char *value = strsep(&rest, "\n");
        const char *key = strsep(&value, "=");
        options[device.option_count++] = (struct device_option){key, value != NULL ? value : ""};
    }
    if (devices_check(&device, 1, false, &err) != STATUS_OK || device_check_new(&device, &err) != STATUS_OK ||
        device_supported(&device, &err) != STATUS_OK) {
        must_tell(err);
    }
    free(text);
    return 0;
}
