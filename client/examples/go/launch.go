// See ../README.md. Needs the Go module of deploy/package-clients.
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"os"
	"time"

	"covey/v1"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func run(ctx context.Context, instances covey.InstancesClient, request *covey.RunCommandRequest) {
	command := must(instances.RunCommand(ctx))
	_ = command.Send(request) // Recv reports a failure
	_ = command.CloseSend()
	for {
		part := must(command.Recv())
		os.Stdout.Write(part.Stdout)
		if part.ExitStatus != nil {
			fmt.Println("exit status:", *part.ExitStatus)
			return
		}
	}
}

// follow passes the lifecycle events after position to handle until that returns false, and resumes the stream when its
// member is lost.
func follow(ctx context.Context, events covey.EventsClient, position uint64, handle func(*covey.LifecycleEvent) bool) {
	for {
		stream, err := events.Watch(ctx, &covey.WatchRequest{Type: "lifecycle", After: position})
		for err == nil {
			var event *covey.Event
			if event, err = stream.Recv(); err == nil {
				position = event.Number
				if event.Lifecycle != nil && !handle(event.Lifecycle) {
					return
				}
			}
		}
		isLost := status.Code(err) == codes.Unavailable || status.Code(err) == codes.Canceled && ctx.Err() == nil
		if err != io.EOF && !isLost {
			log.Fatal(err)
		}
		time.Sleep(time.Second)
	}
}

func main() {
	if len(os.Args) < 3 {
		log.Fatal("usage: launch IMAGE NAME [REMOTE]")
	}
	ctx, image, name := context.Background(), os.Args[1], os.Args[2]
	options := covey.ConnectOptions{Token: os.Getenv("COVEY_TOKEN")}
	if len(os.Args) > 3 {
		options.Remote = os.Args[3]
	}
	channel := must(covey.Connect(ctx, options))
	defer channel.Close()
	instances := covey.NewInstancesClient(channel)
	position := must(instances.ListInstances(ctx, &covey.ListInstancesRequest{PageSize: 1})).EventNumber
	instance := must(instances.LaunchInstance(ctx, &covey.LaunchInstanceRequest{Name: name, Image: image}))
	fmt.Println("launched on", instance.Location)

	run(ctx, instances, &covey.RunCommandRequest{Name: name, Command: []string{"cat"}, Stdin: []byte("hello from Go\n")})

	follow(ctx, covey.NewEventsClient(channel), position, func(event *covey.LifecycleEvent) bool {
		if event.Name != name {
			return true
		}
		fmt.Println("event:", event.Action)
		return event.Action != "instance-deleted"
	})
}
