// Command objects creates, lists, watches and updates objects through a kube-apiserver while its etcd members restart. It
// prints a line once all objects are created and after each batch of updates, so that the caller can time the restarts.
// Usage: objects -server URL -ca FILE -token TOKEN [-count N].
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	"k8s.io/client-go/gentype"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"
)

const (
	namespace = "default"
	workers   = 16
	// rounds is how often each object is updated.
	rounds = 3
	// patience is the time limit for one request, including retries.
	patience = 2 * time.Minute
)

// errStale ends the run at once, because another attempt would hide it. The API server answers gets from its cache, which is
// only as fresh as the watches and the reports of progress that etcd sends.
var errStale = errors.New("a get lacks an acknowledged write")

func main() {
	server := flag.String("server", "", "URL of the kube-apiserver")
	ca := flag.String("ca", "", "file of its authority")
	token := flag.String("token", "", "token of the user")
	count := flag.Int("count", 2000, "number of objects")
	flag.Parse()
	config := &rest.Config{
		Host: *server, BearerToken: *token, QPS: 2000, Burst: 2000,
		TLSClientConfig: rest.TLSClientConfig{CAFile: *ca},
	}
	if err := run(config, *count); err != nil {
		fmt.Println("FAIL", err)
		os.Exit(1)
	}
	fmt.Println("done")
}

func run(config *rest.Config, count int) error {
	// The usual client has all groups of the API, which take long to compile and to lint.
	scheme := runtime.NewScheme()
	if err := corev1.AddToScheme(scheme); err != nil {
		return err
	}
	config.APIPath = "/api"
	config.GroupVersion = &corev1.SchemeGroupVersion
	config.NegotiatedSerializer = serializer.NewCodecFactory(scheme).WithoutConversion()
	client, err := rest.RESTClientFor(config)
	if err != nil {
		return err
	}
	objects := gentype.NewClientWithList("configmaps", client, runtime.NewParameterCodec(scheme), namespace,
		func() *corev1.ConfigMap { return &corev1.ConfigMap{} },
		func() *corev1.ConfigMapList { return &corev1.ConfigMapList{} },
		gentype.PrefersProtobuf[*corev1.ConfigMap]())

	seen := newWitness()
	source := cache.NewListWatchFromClient(client, "configmaps", namespace, fields.Everything())
	_, informer := cache.NewInformerWithOptions(cache.InformerOptions{ListerWatcher: source, ObjectType: &corev1.ConfigMap{}, Handler: seen})
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	go informer.Run(ctx.Done())

	name := func(i int) string { return fmt.Sprintf("object-%04d", i) }
	err = each(count, func(i int) error {
		object := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: name(i)}, Data: map[string]string{"round": "0"}}
		return again(func(ctx context.Context) error {
			_, err := objects.Create(ctx, object, metav1.CreateOptions{})
			if apierrors.IsAlreadyExists(err) {
				// An earlier attempt took effect, but its response was lost.
				return nil
			}
			return err
		})
	})
	if err != nil {
		return fmt.Errorf("create: %w", err)
	}
	fmt.Println("created", count)

	var updated atomic.Int64
	for round := 1; round <= rounds; round++ {
		err = each(count, func(i int) error {
			err := again(func(ctx context.Context) error {
				object, err := objects.Get(ctx, name(i), metav1.GetOptions{})
				if apierrors.IsNotFound(err) {
					return fmt.Errorf("%w: %w", errStale, err)
				}
				if err != nil {
					return err
				}
				if was, _ := strconv.Atoi(object.Data["round"]); was != round-1 && was != round {
					return fmt.Errorf("%w: %s is at round %d in round %d", errStale, object.Name, was, round)
				}
				object.Data["round"] = strconv.Itoa(round)
				_, err = objects.Update(ctx, object, metav1.UpdateOptions{})
				return err
			})
			if done := updated.Add(1); done%500 == 0 {
				fmt.Println("updated", done)
			}
			return err
		})
		if err != nil {
			return fmt.Errorf("update: %w", err)
		}
	}

	list, err := objects.List(context.Background(), metav1.ListOptions{})
	if err != nil {
		return fmt.Errorf("list: %w", err)
	}
	last := strconv.Itoa(rounds)
	found := 0
	for _, object := range list.Items {
		if object.Data["round"] == last {
			found++
		}
	}
	if found != count {
		return fmt.Errorf("%d of %d objects are listed with their last update", found, count)
	}
	fmt.Println("listed", found)
	if err := seen.wait(count, last); err != nil {
		return fmt.Errorf("watch: %w", err)
	}
	fmt.Println("watched", count)
	return nil
}

// each calls do for every index, several at a time, and returns the first error.
func each(count int, do func(i int) error) error {
	next, errs := make(chan int), make(chan error, count)
	var all sync.WaitGroup
	for range workers {
		all.Go(func() {
			for i := range next {
				if err := do(i); err != nil {
					errs <- err
				}
			}
		})
	}
	for i := range count {
		next <- i
	}
	close(next)
	all.Wait()
	close(errs)
	return <-errs
}

// again retries a request until the time limit, because a restarting server may refuse it or not answer.
func again(request func(context.Context) error) error {
	deadline := time.Now().Add(patience)
	for {
		ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
		err := request(ctx)
		cancel()
		if err == nil || errors.Is(err, errStale) || time.Now().After(deadline) {
			return err
		}
		time.Sleep(20 * time.Millisecond)
	}
}

// witness receives all watch events and remembers the latest for each object.
type witness struct {
	mu     sync.Mutex
	rounds map[string]string
}

func newWitness() *witness { return &witness{rounds: map[string]string{}} }

func (w *witness) see(value any) {
	if object, ok := value.(*corev1.ConfigMap); ok {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.rounds[object.Name] = object.Data["round"]
	}
}

func (w *witness) OnAdd(value any, _ bool) { w.see(value) }
func (w *witness) OnUpdate(_, value any)   { w.see(value) }
func (w *witness) OnDelete(any)            {}

func (w *witness) wait(count int, last string) error {
	for deadline := time.Now().Add(patience); ; time.Sleep(50 * time.Millisecond) {
		w.mu.Lock()
		found := 0
		for _, round := range w.rounds {
			if round == last {
				found++
			}
		}
		w.mu.Unlock()
		if found == count {
			return nil
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("%d of %d last updates were seen", found, count)
		}
	}
}
