"""An image studio: users share one GPU fairly, no matter how many images each of them requests.

Start ``fairlane dev`` and run: python studio.py
"""

import time

from fairlane import Client, Run, Worker, task


@task("studio.draw", queue="studio")
def draw(prompt: str, run: Run) -> str:
    for step in range(1, 5):
        run.check()  # raises if the job was cancelled
        time.sleep(0.01)  # placeholder for running the model
        run.progress(step / 4)
    print(f"{run.user}: {prompt}", flush=True)
    return f"/pictures/{run.id}.png"


@task("studio.zip", queue="studio")
def make_zip(name: str, run: Run) -> str:
    pictures = [one.result for one in run.results(draw) if one.succeeded]
    return f"{name} has {len(pictures)} of {run.prerequisites.total} pictures"  # placeholder for writing the archive


if __name__ == "__main__":
    with Client() as fl:
        with fl.batch(make_zip, "animals.zip", user="ana", when="ended") as album:  # zipped even if some pictures fail
            for prompt in ("a cat", "a dog", "a cow"):
                album.enqueue(draw, prompt)
        jobs = [fl.enqueue(draw, "a ship", user="ben"), fl.enqueue(draw, "a tree", user="cleo")]
        with Worker(fl, "studio:1", [draw, make_zip]):  # one GPU, so one slot
            for job in jobs:
                job.wait()
            print(album.job.wait())
