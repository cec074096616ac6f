// Asks STS twice a second who it is, with one client.
const { STS } = require("@aws-sdk/client-sts");

(async () => {
    const sts = new STS();
    for (let round = 0; round < 2000; round++) {
        console.log((await sts.getCallerIdentity()).Arn, (await sts.config.credentials()).accessKeyId);
        await new Promise((done) => setTimeout(done, 500));
    }
})();
