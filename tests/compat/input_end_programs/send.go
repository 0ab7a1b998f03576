// Usage: send file|command complete|aborts. Prints how the call has ended.
package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"time"

	covey "covey/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/status"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func main() {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	instances := covey.NewInstancesClient(must(covey.Connect(ctx, covey.ConnectOptions{})))
	var stream grpc.ClientStream
	var response interface{}
	if os.Args[1] == "file" {
		stream, response = must(instances.WriteInstanceFile(ctx)), &covey.Empty{}
		_ = stream.SendMsg(&covey.WriteInstanceFileRequest{Name: "c1", Path: "/conf", Data: []byte("new")})
	} else {
		command := []string{"sh", "-c", "cat >/input && cp /input /conf"}
		stream, response = must(instances.RunCommand(ctx)), &covey.RunCommandResponse{}
		_ = stream.SendMsg(&covey.RunCommandRequest{Name: "c1", Command: command, Stdin: []byte("new")})
	}
	if os.Args[2] == "aborts" {
		time.Sleep(500 * time.Millisecond) // lets the server begin
		cancel()
	}
	_ = stream.CloseSend() // as a deferred call would
	err := stream.RecvMsg(response)
	for err == nil {
		err = stream.RecvMsg(response)
	}
	if err == io.EOF {
		err = nil
	}
	fmt.Println(status.Code(err))
}
