// Commands with which the driver prepares and inspects the tests of all clients.
package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"alluvium/clients/program"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// create creates topics and waits until their leaders serve them.
func create(bootstrap string, args []string) {
	admin, ctx := kadm.NewClient(client(bootstrap, kgo.MetadataMinAge(100*time.Millisecond))), context.Background()
	partitions, topics := int32(program.Number(args[0])), args[1:]
	configs := map[string]*string{"retention.ms": kadm.StringPtr("-1")}
	created, err := admin.CreateTopics(ctx, partitions, int16(program.ReplicationFactor()), configs, topics...)
	program.Must(errors.Join(err, created.Error()))
	program.Must(program.Retry(func() error {
		ends, err := admin.ListEndOffsets(ctx, topics...)
		return errors.Join(err, ends.Error())
	}))
}

// round produces a round's number to partitions 0 and 1.
func round(bootstrap string, args []string) {
	at := time.Date(2020, 1, 1, 0, program.Number(args[1]), 0, 0, time.UTC)
	var all []*kgo.Record
	for partition := range int32(2) {
		all = append(all, &kgo.Record{Topic: args[0], Partition: partition, Value: []byte(args[1]), Timestamp: at})
	}
	_, err := write(bootstrap, all)
	program.Must(err)
}

// committed prints a group's offsets in partition order.
func committed(bootstrap string, args []string) {
	offsets, err := kadm.NewClient(client(bootstrap)).FetchOffsets(context.Background(), args[0])
	program.Must(errors.Join(err, offsets.Error()))
	for _, offset := range offsets.Sorted() {
		fmt.Println(offset.At)
	}
}

// storedCodecs prints the codec of each record's batch.
func storedCodecs(bootstrap string, args []string) {
	found, err := read(bootstrap, args[1], 0, program.Number(args[0]))
	program.Must(err)
	for _, r := range found {
		fmt.Println([]string{"none", "gzip", "snappy", "lz4", "zstd"}[r.Attrs.CompressionType()])
	}
}
