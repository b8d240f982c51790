// An application that finds its server through Sentinel's commands. It follows the protocol of sentinel_clients.py.
package main

import (
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/rueidis"
)

type step func(context.Context) error

func goRedis(name, key string, sentinels []string) (write, read step) {
	master := redis.NewFailoverClient(&redis.FailoverOptions{MasterName: name, SentinelAddrs: sentinels})
	replica := redis.NewFailoverClient(&redis.FailoverOptions{MasterName: name, SentinelAddrs: sentinels, ReplicaOnly: true})
	return func(ctx context.Context) error { return master.Incr(ctx, key).Err() },
		func(ctx context.Context) error { return replica.StrLen(ctx, key).Err() }
}

// rueidis connects when it creates a client, which fails while there is no replica.
func rueidisStep(name string, sentinels []string, replica bool, command func(rueidis.Builder) rueidis.Completed) step {
	var client rueidis.Client
	return func(ctx context.Context) error {
		if client == nil {
			created, err := rueidis.NewClient(rueidis.ClientOption{
				InitAddress: sentinels, Sentinel: rueidis.SentinelOption{MasterSet: name}, ReplicaOnly: replica,
			})
			if err != nil {
				return err
			}
			client = created
		}
		return client.Do(ctx, command(client.B())).Error()
	}
}

func repeat(kind string, run step) {
	for ; ; time.Sleep(100 * time.Millisecond) {
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		if err := run(ctx); err != nil {
			fmt.Println(kind+"-error", strings.ReplaceAll(err.Error(), "\n", " "))
		} else {
			fmt.Println(kind)
		}
		cancel()
	}
}

func main() {
	library, name, sentinels := os.Args[1], os.Args[2], os.Args[3:]
	write := rueidisStep(name, sentinels, false, func(b rueidis.Builder) rueidis.Completed { return b.Incr().Key(library).Build() })
	read := rueidisStep(name, sentinels, true, func(b rueidis.Builder) rueidis.Completed { return b.Strlen().Key(library).Build() })
	if library == "go-redis" {
		write, read = goRedis(name, library, sentinels)
	}
	go repeat("read", read)
	repeat("write", write)
}
