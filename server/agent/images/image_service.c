/* The handlers for image files. They run on the agent's worker threads and may block. */
#include "covey/internal/v1/agent.rpc.h"
#include "images.h"
#include <stdcountof.h>

static int fetch_image(struct rpc_call *call, const Covey__Internal__V1__FetchImageRequest *request,
                       Covey__Internal__V1__ImageChunk **response, struct error *err, void *ud)
{
    return images__fetch(ud, request->fingerprint, call, err);
}

static int pull_image(struct rpc_call *call, const Covey__Internal__V1__PullImageRequest *request,
                      Covey__V1__Empty **response, struct error *err, void *ud)
{
    return images__pull(ud, request, call, err);
}

static int delete_image(struct rpc_call *call, const Covey__Internal__V1__DeleteImageRequest *request,
                        Covey__V1__Empty **response, struct error *err, void *ud)
{
    return host_image_delete(ud, request->fingerprint, err);
}

static int publish_image(struct rpc_call *call, const Covey__Internal__V1__PublishImageRequest *request,
                         Covey__Internal__V1__ImageProgress **response, struct error *err, void *ud)
{
    return images__publish(ud, request, call, err);
}

static int resolve_image(struct rpc_call *call, const Covey__Internal__V1__ResolveImageRequest *request,
                         Covey__Internal__V1__RemoteImage **response, struct error *err, void *ud)
{
    return images__resolve(ud, request, rpc_arena(call), response, err);
}

static int download_image(struct rpc_call *call, const Covey__Internal__V1__DownloadImageRequest *request,
                          Covey__Internal__V1__ImageProgress **response, struct error *err, void *ud)
{
    return images__download(ud, request, call, err);
}

static int push_image(struct rpc_call *call, const Covey__Internal__V1__PushImageRequest *request,
                      Covey__V1__Empty **response, struct error *err, void *ud)
{
    return images__push(ud, request, err);
}

void images__bind(struct host *host)
{
    static const struct rpc_binding bindings[] = {
        RPC_METHOD(Internal_Agent, FetchImage, fetch_image),
        RPC_METHOD(Internal_Agent, PullImage, pull_image),
        RPC_METHOD(Internal_Agent, DeleteImage, delete_image),
        RPC_METHOD(Internal_Agent, PublishImage, publish_image),
        RPC_METHOD(Internal_Agent, ResolveImage, resolve_image),
        RPC_METHOD(Internal_Agent, DownloadImage, download_image),
        RPC_METHOD(Internal_Agent, PushImage, push_image),
    };
    rpc_bind("covey.internal.v1.Agent", bindings, countof(bindings), host);
}
