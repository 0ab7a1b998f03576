/* The answer to a discovery query of `covey cluster form`, which any host on the link can send. */
#include "client/cli/admin/form/discovery.h"
#include "fuzz.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len)
{
    struct discovery_answer answer = {.address.any.sa_family = len % 2 == 0 ? AF_INET : AF_INET6};
    char *text = fuzz_text(data, len);
    if (discovery_parse_answer(text, &answer)) {
        must(ip_port(&answer.address) != 0);
        must(answer.run_id[0] != '\0' && strlen(answer.run_id) < FORM_ID_SIZE);
        must(answer.name[0] != '\0' && strlen(answer.name) <= FORM_NAME_MAX);
    }
    free(text);
    return 0;
}
