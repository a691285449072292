package main

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/bytesize"
)

func objectCommand(contextFile *string) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "object",
		Short: "Store files in a bucket",
		Long: `Any bucket can hold objects, but one that is created here frees the disk sooner after a deletion. An object
has up to 1 TiB, a name of up to 1024 bytes, and up to 4 KiB of metadata. "trunkline kv list" lists the buckets.`,
		Example: `  trunkline object create files
  trunkline object put files reports/may.pdf may.pdf
  trunkline object get files reports/may.pdf > copy.pdf`,
	}
	cmd.AddCommand(bucketCreate(contextFile, client.ObjectBucketSpec()), objectPut(contextFile))
	for _, below := range []*cobra.Command{objectGet(contextFile), objectList(contextFile), objectDelete(contextFile)} {
		cmd.AddCommand(complete(below, contextFile, listBuckets))
	}
	return cmd
}

type objectRow struct {
	Name      string            `json:"name"`
	Size      int64             `json:"size"`
	SHA256    string            `json:"sha256"`
	Revision  client.Revision   `json:"revision"`
	Time      time.Time         `json:"time,omitzero"`
	ExpiresAt time.Time         `json:"expires_at,omitzero"`
	Metadata  map[string]string `json:"metadata,omitempty"`
}

func newObjectRow(o *client.ObjectInfo) objectRow {
	return objectRow{o.Name, o.Size, hex.EncodeToString(o.SHA256[:]), o.Revision, o.Time.UTC(), o.ExpiresAt.UTC(), o.Metadata}
}

func objectPut(contextFile *string) *cobra.Command {
	var create bool
	var metadata []string
	cmd := withJSON(&cobra.Command{
		Use: "put BUCKET NAME FILE", Short: "Upload a file", Args: cobra.ExactArgs(3),
		Long: `Upload a file, or standard input if FILE is -, and replace any object of that name. The object appears only
when the upload is complete, and an interrupted upload leaves nothing behind.`,
		Example: `  trunkline object put files may.pdf may.pdf --metadata owner=ann
  tar c photos | trunkline object put files photos.tar - --create`,
		RunE: func(cmd *cobra.Command, args []string) error {
			fields := map[string]string{}
			for _, m := range metadata {
				name, value, ok := strings.Cut(m, "=")
				if fields[name] = value; !ok {
					return fmt.Errorf("--metadata %.64q is not NAME=VALUE", m)
				}
			}
			opts := []client.ObjectOption{client.WithObjectMetadata(fields)}
			if create {
				opts = append(opts, client.IfNotExists())
			}
			if args[2] == "-" {
				return upload(cmd, *contextFile, args[0], args[1], cmd.InOrStdin(), -1, opts)
			}
			f, size, err := openUpload(args[2])
			if err != nil {
				return err
			}
			defer f.Close()
			return upload(cmd, *contextFile, args[0], args[1], f, size, opts)
		},
	})
	cmd.Flags().BoolVar(&create, "create", false, "fail if the object exists")
	cmd.Flags().StringArrayVar(&metadata, "metadata", nil, "store NAME=VALUE with the object (repeatable)")
	buckets := complete(cmd, contextFile, listBuckets).ValidArgsFunction
	cmd.ValidArgsFunction = func(cmd *cobra.Command, args []string, begun string) ([]cobra.Completion, cobra.ShellCompDirective) {
		if len(args) == 2 {
			return nil, cobra.ShellCompDirectiveDefault // files
		}
		return buckets(cmd, args, begun)
	}
	return cmd
}

// openUpload opens a file and returns its size, which is -1 for a pipe or device.
func openUpload(path string) (*os.File, int64, error) {
	info, err := os.Stat(path)
	if err == nil && info.IsDir() {
		return nil, 0, fmt.Errorf("%s is a directory: name a file, or pipe an archive of it to `trunkline object put BUCKET NAME -`", path)
	}
	if err != nil {
		return nil, 0, err
	}
	size := int64(-1)
	if info.Mode().IsRegular() {
		size = info.Size()
	}
	if size > client.MaxObjectBytes {
		return nil, 0, fmt.Errorf("%s has %d bytes, but an object may have at most 1 TiB", path, size)
	}
	f, err := os.Open(path)
	return f, size, err
}

// pausingReader keeps a slow source from being taken for a stalled cluster.
type pausingReader struct {
	from  io.Reader
	stall *stallTimer
}

// Read implements io.Reader.
func (r pausingReader) Read(p []byte) (int, error) {
	r.stall.pause()
	defer r.stall.restart()
	return r.from.Read(p)
}

func upload(cmd *cobra.Command, contextFile, bucket, name string, in io.Reader, size int64, opts []client.ObjectOption) error {
	return withBucket(cmd, contextFile, bucket, func(ctx context.Context, b *client.Bucket, stall *stallTimer) error {
		bar := newProgressBar(cmd.ErrOrStderr(), size)
		info, err := b.PutObject(ctx, name, pausingReader{interruptible(ctx, in), stall}, append(opts, client.WithProgress(func(done int64) {
			stall.restart()
			bar.update(done)
		}))...)
		if bar.clear(); err != nil {
			return err
		}
		if wantsJSON(cmd) {
			return printJSON(cmd.OutOrStdout(), newObjectRow(info))
		}
		_, err = fmt.Fprintf(cmd.OutOrStdout(), "stored %s: %d bytes, SHA-256 %x\n", printable(name), info.Size, info.SHA256)
		return err
	})
}

func objectGet(contextFile *string) *cobra.Command {
	var offset, length string
	cmd := withNearest(&cobra.Command{
		Use: "get BUCKET NAME", Short: "Write an object to standard output", Args: cobra.ExactArgs(2),
		Long: `Write an object to standard output, and verify its SHA-256 digest unless only a range is read. The exit code
is 1 if there is no such object, or if it is replaced or deleted during the download, which leaves the output
incomplete. A progress bar is shown if standard error is a terminal and standard output is not.

On a terminal, control characters are shown as escapes like \x1b. Files and pipes receive every byte unchanged.`,
		Example: `  trunkline object get files may.pdf > may.pdf
  trunkline object get files big.log --offset 1GiB --length 64KiB`,
		RunE: func(cmd *cobra.Command, args []string) error {
			from, err := bytesize.Parse(offset)
			if err != nil {
				return fmt.Errorf("--offset: %w", err)
			}
			most := int64(math.MaxInt64)
			if cmd.Flags().Changed("length") {
				if most, err = bytesize.Parse(length); err != nil {
					return fmt.Errorf("--length: %w", err)
				}
			}
			return withBucket(cmd, *contextFile, args[0], func(ctx context.Context, b *client.Bucket, stall *stallTimer) error {
				if !wantsJSON(cmd) {
					return download(ctx, cmd, b, args[1], from, most, stall)
				}
				info, err := b.StatObject(ctx, args[1])
				if err != nil {
					return err
				}
				return printJSON(cmd.OutOrStdout(), newObjectRow(info))
			})
		},
	})
	cmd.Flags().Bool("json", false, "print the size, digest and metadata as JSON, instead of the content")
	cmd.Flags().StringVar(&offset, "offset", "0", "skip this many bytes, like 4096 or 1GiB")
	cmd.Flags().StringVar(&length, "length", "", "write at most this many bytes (default: all)")
	return cmd
}

func download(ctx context.Context, cmd *cobra.Command, b *client.Bucket, name string, from, most int64, stall *stallTimer) error {
	bar := newProgressBar(cmd.ErrOrStderr(), -1)
	if terminalOf(cmd.OutOrStdout()) != nil {
		bar.terminal = nil // the bar would overwrite the content
	}
	defer bar.clear()
	r, err := b.GetObject(ctx, name, client.WithProgress(bar.update))
	if err != nil {
		return err
	}
	defer r.Close()
	size := r.Info().Size
	if from > size {
		return fmt.Errorf("--offset %d is beyond the end of the object, which has %d bytes", from, size)
	}
	if _, err := r.Seek(from, io.SeekStart); err != nil {
		return err
	}
	bar.total = min(size-from, most)
	n, err := io.CopyN(pausingWriter{cmd.OutOrStdout(), stall}, r, bar.total)
	if err != nil {
		return fmt.Errorf("the output is incomplete, with %d of %d bytes: %w", n, bar.total, err)
	}
	return nil
}

func objectList(contextFile *string) *cobra.Command {
	return withNearest(withJSON(&cobra.Command{
		Use: "list BUCKET [PREFIX]", Short: "List objects", Args: cobra.RangeArgs(1, 2),
		RunE: func(cmd *cobra.Command, args []string) error {
			return withBucket(cmd, *contextFile, args[0], func(ctx context.Context, b *client.Bucket, stall *stallTimer) error {
				rows := []objectRow{}
				var failed error
				for info, err := range b.Objects(ctx, optionalArg(args, 1)) {
					if stall.restart(); err != nil {
						failed = errors.Join(failed, err)
					} else {
						rows = append(rows, newObjectRow(info))
					}
				}
				if failed != nil && len(rows) == 0 {
					return failed
				}
				return errors.Join(failed, list(cmd, "NAME\tBYTES\tTIME", rows, func(r objectRow) string {
					return fmt.Sprintf("%s\t%d\t%s", printable(r.Name), r.Size, r.Time.Format(time.RFC3339))
				}))
			})
		},
	}))
}

func objectDelete(contextFile *string) *cobra.Command {
	return &cobra.Command{
		Use: "delete BUCKET NAME", Short: "Delete an object", Args: deleteArgs,
		Long: `Delete an object. The exit code is 1 if there is none. "trunkline topic delete" deletes a whole bucket.`,
		RunE: func(cmd *cobra.Command, args []string) error {
			return withBucket(cmd, *contextFile, args[0], func(ctx context.Context, b *client.Bucket, _ *stallTimer) error {
				// A corrupt object, or one that the client may not read, can still be deleted.
				if _, err := b.StatObject(ctx, args[1]); errors.Is(err, client.ErrObjectNotFound) {
					return fmt.Errorf("%w; `trunkline object list %s` lists the objects", err, args[0])
				}
				return b.DeleteObject(ctx, args[1])
			})
		},
	}
}
