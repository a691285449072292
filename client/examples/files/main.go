// Command files is a file server that keeps its files in the cluster that TRUNKLINE_CONTEXT names. It demonstrates
// objects: streaming uploads and downloads, ranges, digests, listing and deletion. It does not authenticate its users.
//
//	go run ./client/examples/files                           # runs a demonstration, and checks it
//	go run ./client/examples/files -listen 127.0.0.1:28081 & # serves files
//	curl -T README.md localhost:28081/files/README.md
//	curl -r 0-99 localhost:28081/files/README.md
package main

import (
	"context"
	"flag"
	"log"
	"net/http"
	"time"

	"github.com/trunkline/trunkline/client"
)

const filesBucket = "files"

func main() {
	listen := flag.String("listen", "", "serve HTTP at this address instead of running the demonstration")
	flag.Parse()
	if err := run(context.Background(), *listen); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, listen string) error {
	c, err := client.ConnectFromEnv(ctx)
	if err != nil {
		return err
	}
	defer c.Close(ctx)
	if _, err := c.Admin().EnsureBucket(ctx, filesBucket, client.ObjectBucketSpec()); err != nil {
		return err
	}
	bucket, err := c.Bucket(ctx, filesBucket)
	if err != nil {
		return err
	}
	routes := store{bucket}.routes()
	if listen == "" {
		return demo(ctx, routes)
	}
	return (&http.Server{Addr: listen, Handler: routes, ReadHeaderTimeout: 5 * time.Second}).ListenAndServe()
}
