// Command freshreads increments a counter and reads it back at once, through a go-redis cluster client that sends reads
// to replicas. It runs until its standard input is closed, and prints the number of reads and of stale reads.
//
//	freshreads HOST:PORT
package main

import (
	"context"
	"fmt"
	"io"
	"os"

	"github.com/redis/go-redis/v9"
)

func main() {
	client := redis.NewClusterClient(&redis.ClusterOptions{Addrs: os.Args[1:], ReadOnly: true})
	running, stop := context.WithCancel(context.Background())
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin)
		stop()
	}()
	reads, stale := 0, 0
	for running.Err() == nil {
		written, err := client.Incr(running, "counter").Result()
		if err != nil {
			continue
		}
		read, err := client.Get(running, "counter").Int64()
		if err != nil && err != redis.Nil {
			continue
		}
		if reads++; read < written {
			stale++
		}
	}
	fmt.Println(reads, stale)
}
