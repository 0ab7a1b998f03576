// Connects with COVEY_TOKEN, runs each step that standard input names, and prints how it has ended.
package main

import (
	"bufio"
	"context"
	"fmt"
	"os"

	covey "covey/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/fieldmaskpb"
	"google.golang.org/protobuf/types/known/structpb"
)

func run(ctx context.Context, channel *grpc.ClientConn, step, name string) (err error) {
	instances := covey.NewInstancesClient(channel)
	switch step {
	case "cycle":
		if _, err = instances.LaunchInstance(ctx, &covey.LaunchInstanceRequest{Name: name, Image: "busybox"}); err != nil {
			return err
		}
		stopped, err := instances.StopInstance(ctx, &covey.StopInstanceRequest{Name: name, Force: true})
		if stopped.GetStatus() != "Stopped" {
			return fmt.Errorf("not stopped: %v", err)
		}
		_, err = instances.DestroyInstance(ctx, &covey.DestroyInstanceRequest{Name: name})
		return err
	case "set":
		config, _ := structpb.NewStruct(map[string]interface{}{"core.bgp_routerid": "10.0.0.1"})
		request := &covey.UpdateServerRequest{Config: config, UpdateMask: &fieldmaskpb.FieldMask{Paths: []string{"config"}}}
		_, err = covey.NewServerClient(channel).UpdateServer(ctx, request)
	case "instance":
		stopped := covey.InstanceCondition_INSTANCE_CONDITION_STOPPED
		_, err = instances.WaitInstance(ctx, &covey.WaitInstanceRequest{Name: name, Condition: stopped, TimeoutSeconds: 20})
	case "operation":
		_, err = covey.NewOperationsClient(channel).WaitOperation(ctx, &covey.WaitOperationRequest{Id: name, Timeout: "20"})
	case "refresh":
		source := &covey.InstanceSource{Type: "copy", Refresh: true}
		_, err = instances.CreateInstance(ctx, &covey.CreateInstanceRequest{Name: name, Source: source})
	default:
		_, err = instances.ListInstances(ctx, &covey.ListInstancesRequest{})
	}
	return err
}

func main() {
	ctx := context.Background()
	channel, err := covey.Connect(ctx, covey.ConnectOptions{Token: os.Getenv("COVEY_TOKEN")})
	if err != nil {
		panic(err)
	}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		result := status.Convert(run(ctx, channel, lines.Text(), os.Args[1]))
		fmt.Println(result.Code(), result.Message())
	}
}
